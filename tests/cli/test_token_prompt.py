"""Reading a token from a file, from standard input or from a prompt."""

import os
import select
import threading

import pytest

from keel.cli import prompt
from keel.cli.invite import parse_life
from keel.results.errors import Refused, UsageError
from tests.cases import cases
from tests.cli.token_prompt_kit import TOKEN, terminal
from tests.cli.typed import piped, streams
from tests.fakes.machine import RecordingConsole
from tests.raises import raises


def read_from(stdin):
    with streams(stdin):
        return prompt.read_token(RecordingConsole(), "-")


def test_a_file_may_be_wrapped_and_indented(tmp_path):
    path = tmp_path / "token"
    path.write_text(f"\n  {TOKEN[:60]}\n  {TOKEN[60:]}  \r\n")
    assert prompt.read_token(RecordingConsole(), str(path)) == read_from(piped(TOKEN.encode()))


def test_a_huge_or_binary_file_is_no_token(tmp_path):
    path = tmp_path / "disk.img"
    path.write_bytes(b"\xff\x00" * (1 << 20))
    with raises(Refused, "token-prefix"):
        prompt.read_token(RecordingConsole(), str(path))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-8-sig"])
def test_a_file_may_be_saved_by_an_editor_on_windows(tmp_path, encoding):
    path = tmp_path / "token.txt"
    path.write_bytes(f"\u201c{TOKEN}\u201d\r\n".encode(encoding))
    plain = read_from(piped(TOKEN.encode()))
    assert prompt.read_token(RecordingConsole(), str(path)) == plain
    with path.open(encoding="utf-8", errors="replace") as stdin:  # like keel's stdin
        assert read_from(stdin) == plain


def test_a_file_may_have_a_name_that_looks_like_a_token(tmp_path):
    path = tmp_path / "keel1.txt"
    path.write_text(TOKEN)
    assert prompt.read_token(RecordingConsole(), str(path)).invite


def test_a_missing_file_is_a_usage_error(tmp_path):
    with pytest.raises(UsageError):
        prompt.read_token(RecordingConsole(), str(tmp_path / "nowhere"))


def test_a_token_is_read_from_stdin():
    assert read_from(piped(TOKEN.encode())).invite


def test_without_a_terminal_the_token_file_option_is_required():
    with streams(piped(TOKEN.encode())), pytest.raises(UsageError, match="--token-file"):
        prompt.read_token(RecordingConsole(), None)


def pasted(text, *, seen=None):
    """Paste the text at the first prompt, and return the token that was read.

    The terminal's output is appended to `seen`.
    """
    with terminal() as there:
        shown = []

        def paste():
            shown.append(os.read(there.operator, 4096))
            os.write(there.operator, text.encode())

        hand = threading.Thread(target=paste)
        hand.start()
        try:
            return prompt.read_token(RecordingConsole(), None)
        finally:
            hand.join()
            assert not select.select([there.stdin], [], [], 0)[0], "left for the shell"
            if seen is not None:
                seen += [*shown, there.shown()]


@cases(
    "text",
    {
        "one line": f"{TOKEN}\n",
        "wrapped": f"{TOKEN[:60]}\n {TOKEN[60:120]}\n{TOKEN[120:]}\n",
        "after empty lines": f"\n\n{TOKEN}\n",
        "with empty lines between": f"{TOKEN[:60]}\r\n{TOKEN[60:]}\r\n",
        "in quotes": f'"{TOKEN[:60]}\n{TOKEN[60:]}"\n',
        "out of an answer": f"> {TOKEN[:60]}\n> {TOKEN[60:]}\n",
        "with the mail around it": f"Hello,\n\nuse {TOKEN[:60]}\n{TOKEN[60:]}.\nAna\n",
        "with a line that nobody asked for": f"{TOKEN}\nkeel mesh status\n",
    },
)
def test_the_prompt_accepts_a_pasted_token_and_does_not_echo_it(text):
    seen: list[bytes] = []
    assert pasted(text, seen=seen) == read_from(piped(TOKEN.encode()))
    assert b"token (not shown): " in seen[0]
    assert not [part for part in text.split() if part.encode() in b"".join(seen)]


@cases(
    "text, rule",
    {
        "an empty line is the end": (f"{TOKEN[:60]}\n\n", "token-damaged"),
        "more lines would not make it a token": ("hello\nworld\n", "token-prefix"),
        "Ctrl-D at once": ("\x04", "token-empty"),
        "Ctrl-D after a line's end": ("\n\x04", "token-empty"),
        "Ctrl-D in the middle": (f"{TOKEN[:60]}\n\x04", "token-damaged"),
    },
)
def test_the_prompt_ends_with_an_error_if_no_token_is_entered(text, rule):
    with raises(Refused, rule):
        pasted(text)


def test_the_terminals_echo_is_restored_after_the_prompt():
    with terminal() as there:
        os.write(there.operator, f"{TOKEN}\n".encode())
        prompt.read_token(RecordingConsole(), None)
        there.shown()
        os.write(there.operator, b"ls\n")
        assert there.stdin.readline() == "ls\n"
        assert b"ls" in there.shown()


def test_a_token_in_the_place_of_its_file_is_not_echoed():
    with pytest.raises(UsageError, match="do not put a token on the command line") as caught:
        prompt.read_token(RecordingConsole(), TOKEN)
    assert TOKEN[6:] not in caught.value.summary()


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90s", 90),
        ("30m", 1800),
        ("24h", 86400),
        ("1d", 86400),
        ("30M", 1800),
        ("1h 30min", 5400),
        ("2 hours", 7200),
    ],
)
def test_an_invites_lifetime_is_parsed(text, seconds):
    assert parse_life(text).total_seconds() == seconds


@pytest.mark.parametrize("text", ["", "30", "m", "-5m", "1w", "1h30", "9999999s", "1.5h"])
def test_an_invalid_lifetime_is_a_usage_error(text):
    with pytest.raises(UsageError, match="needs a number with the unit"):
        parse_life(text)
