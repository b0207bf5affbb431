"""Reads the values of the command line. Each kind of value has one reader.

An argument's metavar names its kind, so every command accepts the same spellings of a member's name
or of a path. A reader returns the canonical text, or raises ValueError with the cause.
"""

import os
import unicodedata
from collections.abc import Callable, Mapping
from contextlib import suppress
from ipaddress import IPv6Interface

MAX_WORD = 255
MAX_COMMAND = 64 * 1024
PATH_MAX, NAME_MAX = 4096, 255  # Linux's limits, in bytes
_QUOTES = "\"'`\u2018\u2019\u201c\u201d\u201e\u00ab\u00bb"


def read_word(text: str) -> str:
    """A word without what a paste or a script with CRLF line endings adds: blanks, quotes and
    invisible characters."""
    visible = "".join(char for char in text if unicodedata.category(char) != "Cf")
    word = visible.strip().strip(_QUOTES).strip()
    if not word:
        raise ValueError("the value is blank: is a variable not set?")
    if len(word) > MAX_WORD:
        raise ValueError(f"the value is longer than {MAX_WORD} characters")
    if not word.isprintable():
        raise ValueError("the value contains a control character, or bytes that are not UTF-8")
    return word


def read_name(text: str) -> str:
    """The name of a member or a program, or a member's key or address. Case does not matter. keel
    prints a member as `member/NAME`, a URL has its address in brackets, and `wg` adds `/128`."""
    name = read_word(text).lower().removeprefix("member/")
    with suppress(ValueError):
        address = IPv6Interface(name.removeprefix("[").removesuffix("]"))
        if address.network.prefixlen == address.max_prefixlen:
            return address.ip.compressed
    return name


def read_invite_id(text: str) -> str:
    return read_word(text).lower().removeprefix("invite/")


def read_path(text: str) -> str:
    """A path with `~` expanded: the shell does not expand it in quotes or in `--option=~/file`.
    Blanks and case are kept, because a file's name may have them."""
    path = text if os.path.lexists(text) else os.path.expanduser(text)
    if not os.path.lexists(path):
        _check_new_path(path)
    if not os.path.isabs(path):
        try:
            os.getcwd()
        except OSError as error:
            raise ValueError("the current directory was deleted: use an absolute path") from error
    return path


def _check_new_path(path: str) -> None:
    if path.endswith("\r"):
        raise ValueError("the path ends in a carriage return: save the script with LF line endings")
    if not path.strip():
        raise ValueError("the path is blank: is a variable not set?")
    if any(unicodedata.category(char) == "Cc" for char in path):
        raise ValueError("the path contains a control character")
    raw = os.fsencode(path)
    if len(raw) >= PATH_MAX or any(len(name) > NAME_MAX for name in raw.split(b"/")):
        raise ValueError("the path is too long")


def read_command(text: str) -> str:
    """A shell command, without the CR that a script with CRLF line endings adds."""
    if len(os.fsencode(text)) > MAX_COMMAND:
        raise ValueError(f"the command is longer than {MAX_COMMAND} bytes: put it into a script")
    return text.removesuffix("\r")


READERS: Mapping[str, Callable[[str], str]] = {
    **dict.fromkeys(("NAME", "NODE"), read_name),
    **dict.fromkeys(("FILE", "DIR", "PATH"), read_path),
    "NODE|FILE": str,  # `signer` calls one of the two readers, depending on its first argument
    "ID": read_invite_id,
    "COMMAND": read_command,
}
"""The reader of each metavar. Any other value is read by `read_word`."""
