"""Where the passphrase of the signer's export comes from: never from an argument."""

import io
import os

import pytest

from keel.cli.prompt import read_passphrase
from keel.errors import UsageError
from tests.cli.test_token_prompt import terminal
from tests.cli.typed import streams

WORDS = b"four random words are easy"


def test_at_a_terminal_it_is_typed_twice():
    with terminal() as one:
        os.write(one.operator, WORDS + b"\n" + WORDS + b"\n")
        assert read_passphrase(None, twice=True).reveal() == WORDS


def test_two_that_differ_are_none():
    with terminal() as one:
        os.write(one.operator, WORDS + b"\nother words\n")
        with pytest.raises(UsageError, match="not the same"):
            read_passphrase(None, twice=True)


def test_a_script_has_it_in_a_file_or_gives_it_by_stdin(tmp_path):
    path = tmp_path / "words"
    path.write_bytes(WORDS + b"\nanother line\n")
    assert read_passphrase(str(path), twice=True).reveal() == WORDS
    with streams(io.StringIO(path.read_text())):
        assert read_passphrase("-", twice=True).reveal() == WORDS


@pytest.mark.parametrize("coding", ["utf-8-sig", "utf-16", "latin-1"])
def test_what_nobody_could_type_again_encrypts_nothing(tmp_path, coding):
    """An editor's marks would be a part of it, and the signer's keys never be read again."""
    path = tmp_path / "words"
    path.write_bytes("fünf einfache Wörter\n".encode(coding))
    with pytest.raises(UsageError, match="save it as UTF-8"):
        read_passphrase(str(path), twice=True)
    piped = io.TextIOWrapper(io.BytesIO(path.read_bytes()), "utf-8", errors="surrogateescape")
    assert read_passphrase(str(path), twice=False).reveal()  # of an older export
    with streams(piped):
        with pytest.raises(UsageError, match="save it as UTF-8"):
            read_passphrase("-", twice=True)
        piped.seek(0)
        assert read_passphrase("-", twice=False).reveal()
