"""Reads the operator's input: an invite's token, a passphrase, or the name of a node that leaves.

Files, standard input and the terminal are all read as bytes, so that a value is decoded in the same
way whichever way it comes in.
"""

import json
import os
import select
import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from keel.cli import parser, values
from keel.mesh.invite import token
from keel.ports import Console
from keel.results import rule_names
from keel.results.errors import Refused, UsageError
from keel.text import wrapping
from keel.text.text_input import decode_text
from keel.values.types import Secret

MAX_FILE_BYTES = 256 * 1024  # room for the longest passphrase, in any encoding
ANSWER_COLUMNS = 4  # room for " yes" after a question

PASTE_SECONDS = 0.1
"""The next line of a paste arrives within this time, even over SSH. A typed line takes longer."""


def read_token(console: Console, source: str | None) -> token.Token:
    """Read a token from a file, from stdin for -, or from the terminal if `source` is None."""
    if source is not None and not os.path.lexists(source):
        parser.refuse_token(source)
    with console.asking(), _open(source, "the token", "--token-file") as file:
        if file.isatty():
            return _ask_token(file)
        return token.parse_token(decode_text(file.read(MAX_FILE_BYTES), "replace"))


def read_passphrase(console: Console, source: str | None, *, twice: bool) -> Secret:
    """Read the first line of a file, of stdin for -, or of the terminal if `source` is None.

    The result is the raw bytes. keel.mesh.etcd.signer.passphrase decodes them.
    """
    with console.asking(), _open(source, "the passphrase", "--passphrase-file") as file:
        if file.isatty():
            entered = _ask_passphrase(file, twice=twice and source is None)
        else:
            entered = file.readline(MAX_FILE_BYTES)
            # In UTF-16, a line does not end at the byte 10.
            if not json.detect_encoding(entered).startswith("utf-8"):
                entered += file.read(MAX_FILE_BYTES - len(entered))
    if not decode_text(entered, "replace").strip("\r\n"):
        where = "" if source is None else f" in the first line of {_describe(source)}"
        raise UsageError(f"there is no passphrase{where}")
    return Secret(entered)


@contextmanager
def _open(source: str | None, what: str, option: str) -> Iterator[BinaryIO]:
    """Open a file, stdin for -, or the terminal if `source` is None."""
    if source is None and not sys.stdin.isatty():
        raise UsageError(
            f"cannot prompt for {what} without a terminal. Use {option} FILE, or {option} - for"
            " standard input"
        )
    try:
        if source is None or source == "-":
            yield sys.stdin.buffer
        else:
            with Path(source).open("rb") as file:
                yield file
    except OSError as error:
        raise UsageError(f"cannot read {_describe(source)}: {error.strerror}") from error


def _describe(source: str | None) -> str:
    return "standard input" if source is None or source == "-" else source


def _ask_passphrase(terminal: BinaryIO, *, twice: bool) -> bytes:
    with _no_echo(terminal):
        typed = _ask_line(terminal, "passphrase (not shown): ")
        if twice and typed.strip():
            repeated = _ask_line(terminal, "repeat the passphrase: ")
            if repeated.strip() != typed.strip():
                raise UsageError("the passphrases do not match")
    return typed


def _ask_token(terminal: BinaryIO) -> token.Token:
    """Read lines until they form a token. Mail programs wrap long lines and add empty lines."""
    text = ""
    prompt = "token (not shown): "
    with _no_echo(terminal):
        while not _ends_input(terminal, line := _ask_line(terminal, prompt), begun=bool(text)):
            text = f"{text}\n{decode_text(line, 'replace')}".strip()
            try:
                return token.parse_token(text)
            except Refused as error:
                incomplete = error.rule in (rule_names.TOKEN_DAMAGED, rule_names.TOKEN_EMPTY)
                token_may_follow = error.rule == rule_names.TOKEN_PREFIX and _is_pasting(terminal)
                if not incomplete and not token_may_follow:
                    raise  # more lines would not complete the token
                if text:
                    prompt = "rest of the token (press Enter if there is no more): "
        return token.parse_token(text)


@contextmanager
def _no_echo(terminal: BinaryIO) -> Iterator[None]:
    """Turn off the terminal's echo. Unlike getpass, this keeps all lines of a paste.

    Unread input is dropped at the end, so that the rest of a token does not reach the shell's
    history.
    """
    before = termios.tcgetattr(terminal)
    silent = [*before]
    silent[3] &= ~termios.ECHO
    termios.tcsetattr(terminal, termios.TCSADRAIN, silent)
    try:
        yield
    finally:
        with suppress(termios.error):  # the terminal may have been closed
            termios.tcsetattr(terminal, termios.TCSAFLUSH, before)


def _ends_input(terminal: BinaryIO, line: bytes, *, begun: bool) -> bool:
    """The input ends at Ctrl-D, or at an empty line after the token's start, except in a paste."""
    if not line:
        return True
    if line.strip() or not begun:
        return False
    return not _is_pasting(terminal)


def _is_pasting(terminal: BinaryIO) -> bool:
    return bool(select.select([terminal], [], [], PASTE_SECONDS)[0])


def _ask_line(terminal: BinaryIO, prompt: str) -> bytes:
    _show(prompt)
    try:
        return terminal.readline(MAX_FILE_BYTES)
    finally:
        _show("\n")


def _show(text: str) -> None:
    if columns := wrapping.columns_of(sys.stderr):
        question = text.rstrip(" ")
        text = wrapping.fit(question, columns - ANSWER_COLUMNS) + text.removeprefix(question)
    with suppress(OSError):  # a broken stderr must not stop the command
        sys.stderr.write(text)
        sys.stderr.flush()


def ask_name(
    console: Console, name: str, given: str | None, *, yes: bool, is_copy: bool = False
) -> str | None:
    """Return this node's name as confirmed by --confirm or at a prompt, or None with only --yes."""
    if given is None and yes:
        return None
    if given is None and not sys.stdin.isatty():
        effect = (
            "detaches this machine from the mesh"
            if is_copy
            else f"removes {name} from the mesh permanently"
        )
        command = "keel mesh leave --copy" if is_copy else "keel mesh leave"
        raise Refused(
            "name-not-typed",
            f"cannot ask for confirmation without a terminal. This command {effect}",
            f"run `{command} --confirm {name}`, with the same other options",
        )
    if given is None:
        with console.asking():
            _show(
                f"keel: If {name} joins again, it gets new keys and a new address.\n"
                "keel: Type this node's name to continue: "
            )
            given = sys.stdin.readline().strip()
        with suppress(ValueError):  # a line that is not a name is refused below
            given = values.read_name(given)
    if given != name:
        raise Refused(
            "name-not-typed",
            f"this node is {name}, not {given}" if given else "no name was entered",
            f"to remove this node, run the command again and confirm with the name {name}. To"
            " make another node leave, run the command on that node",
        )
    return given


def agrees(console: Console, question: str) -> bool:
    """Ask on the terminal. Any answer other than yes means no."""
    try:
        with console.asking():
            _show(f"keel: {question} [y/N] ")
            answer = sys.stdin.readline()
    except UnicodeDecodeError:
        return False
    if not answer:  # Ctrl-D leaves the cursor behind the question.
        _show("\n")
    return answer.strip().lower() in ("y", "yes")
