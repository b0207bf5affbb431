"""Input from the operator: an invite's token, a passphrase, the node's name before it leaves."""

import select
import sys
import termios
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

from keel.cli import parser
from keel.errors import Refused, UsageError
from keel.mesh.invite import token
from keel.types import Secret

MAX_FILE_BYTES = 64 * 1024

PASTE_SECONDS = 0.1
"""The next line of a paste arrives within this time, even over ssh; a typed one does not."""

_INVISIBLE = ("Cf", "Cs")
"""Unicode's categories of format characters (such as a BOM) and of surrogates."""


def read_token(source: str | None) -> token.Token:
    """Read from a file, from stdin (-), or without a source from the terminal."""
    if source is None:
        return _ask_token()
    parser.refuse_token(source)
    with _open(source) as file:
        return token.parse_token(file.read(MAX_FILE_BYTES))


def read_passphrase(source: str | None, *, twice: bool) -> Secret:
    """The first line of a file or of stdin (-); without a source it is asked for."""
    if source is not None:
        with _open(source) as file:
            return _first_line(file, new=twice)
    if not sys.stdin.isatty():
        raise UsageError("no terminal to ask for the passphrase; use --passphrase-file FILE or -")
    with _no_echo():
        typed = _ask_line("passphrase (not shown): ")
        if twice and _ask_line("the same again: ") != typed:
            raise UsageError("the two are not the same")
    return Secret(typed.rstrip("\n").encode())


@contextmanager
def _open(source: str) -> Iterator[TextIO]:
    """A file, or stdin for -."""
    if source == "-":
        yield sys.stdin
        return
    try:
        with Path(source).open(encoding="utf-8", errors="replace") as file:
            yield file
    except OSError as error:
        raise UsageError(f"{source}: {error.strerror}") from error


def _first_line(file: TextIO, *, new: bool) -> Secret:
    """A new passphrase must be one that can be typed again. An old one is taken as it is: it may
    have encrypted something."""
    line = file.readline(MAX_FILE_BYTES).rstrip("\n")
    if new and any(char in "\0\ufffd" or unicodedata.category(char) in _INVISIBLE for char in line):
        raise UsageError("the passphrase has invisible or invalid bytes: save it as UTF-8, no BOM")
    return Secret(line.encode(errors="surrogateescape"))


def _ask_token() -> token.Token:
    """Read lines until they make a token: mail programs break lines and add empty ones."""
    if not sys.stdin.isatty():
        raise UsageError("no terminal to ask for the token; use --token-file FILE or -")
    text = ""
    prompt = "token (not shown): "
    with _no_echo():
        while not _ends_input(line := _ask_line(prompt), begun=bool(text)):
            text += line.strip()
            try:
                return token.parse_token(text)
            except Refused as error:
                if error.rule not in ("token-damaged", "token-empty"):
                    raise  # more lines would not make it a token
                prompt = "goes on (empty line: that was all): " if text else prompt
        return token.parse_token(text)


@contextmanager
def _no_echo() -> Iterator[None]:
    """Unlike getpass, this keeps all lines of a paste. Unread input is dropped at the end, so that
    the rest of a token does not reach the shell's history."""
    before = termios.tcgetattr(sys.stdin)
    silent = [*before]
    silent[3] &= ~termios.ECHO
    termios.tcsetattr(sys.stdin, termios.TCSADRAIN, silent)
    try:
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSAFLUSH, before)


def _ends_input(line: str, *, begun: bool) -> bool:
    """Ctrl-D, or an empty line after the token has begun, unless a paste is still arriving."""
    if not line or line.strip() or not begun:
        return not line
    return not select.select([sys.stdin], [], [], PASTE_SECONDS)[0]


def _ask_line(prompt: str) -> str:
    sys.stderr.write(prompt)
    sys.stderr.flush()
    try:
        return sys.stdin.readline()
    finally:
        sys.stderr.write("\n")


def ask_name(name: str, given: str | None, *, yes: bool) -> str | None:
    """Have the operator confirm this node's name, by --confirm or at a prompt; None for --yes."""
    if given is None and yes:
        return None
    if given is None and not sys.stdin.isatty():
        raise Refused(
            "name-not-typed",
            f"this takes {name} out of its mesh for good, and there is no terminal to ask on",
            f"`keel mesh leave --yes` in a script, or `keel mesh leave --confirm {name}`",
        )
    if given is None:
        sys.stderr.write(
            f"keel: {name} leaves its mesh, for good: a node that joins again has new keys and a"
            " new address\nkeel: type its name to go on: "
        )
        sys.stderr.flush()
        given = sys.stdin.readline().strip()
    if given != name:
        raise Refused(
            "name-not-typed",
            f"this node is {name}, not {given}" if given else "no name was typed; nothing changed",
            f"type {name} if it is this node that goes; else give the command on the one that does",
        )
    return given
