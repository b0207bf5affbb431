"""Reads the values of the command line. Each kind of value has one reader.

An argument's metavar names its kind, so every command accepts the same spellings of a member's name
or of a path. A reader returns the canonical text, or raises ValueError with the cause.
"""

import os
import unicodedata
from collections.abc import Callable, Mapping
from contextlib import suppress
from ipaddress import IPv6Interface

UNSET_VARIABLE = "Check for a shell variable that is not set"
MAX_WORD = 255
MAX_COMMAND = 64 * 1024
PATH_MAX = 4096  # Linux's limit for a path, in bytes
NAME_MAX = 255  # Linux's limit for one name in a path
_QUOTES = "\"'`\u2018\u2019\u201c\u201d\u201e\u00ab\u00bb"


def read_word(text: str) -> str:
    """Read a word, and strip blanks, quotes and invisible characters.

    Pasting adds such characters, and so does a script with CRLF line endings.
    """
    visible = "".join(char for char in text if unicodedata.category(char) != "Cf")
    word = visible.strip().strip(_QUOTES).strip()
    if not word:
        raise ValueError(f"the value is blank. {UNSET_VARIABLE}")
    if len(word) > MAX_WORD:
        raise ValueError(f"the value is longer than {MAX_WORD} characters")
    if not word.isprintable():
        raise ValueError("the value contains a control character, or bytes that are not UTF-8")
    return word


def read_name(text: str) -> str:
    """Read the name of a member or a program, or a member's key or address, in any case.

    The forms in which these get copied are accepted, too: `member/NAME` from keel's output, an
    address in brackets from a URL, and an address with `/128` from `wg`.
    """
    name = read_word(text).lower().removeprefix("member/")
    with suppress(ValueError):
        address = IPv6Interface(name.removeprefix("[").removesuffix("]"))
        if address.network.prefixlen == address.max_prefixlen:
            return address.ip.compressed
    return name


def read_invite_id(text: str) -> str:
    return read_word(text).lower().removeprefix("invite/")


def read_path(text: str) -> str:
    """Read a path and expand `~`, which the shell leaves alone in quotes and in `--option=~/file`.

    Blanks and case are kept, because they may be part of a file name.
    """
    path = text if os.path.lexists(text) else os.path.expanduser(text)
    if not os.path.lexists(path):
        _check_new_path(path)
    if not os.path.isabs(path):
        try:
            os.getcwd()
        except OSError as error:
            raise ValueError("the current directory was deleted. Use an absolute path") from error
    return path


def _check_new_path(path: str) -> None:
    if path.endswith("\r"):
        raise ValueError("the path ends in a carriage return. Save the script with LF line endings")
    if not path.strip():
        raise ValueError(f"the path is blank. {UNSET_VARIABLE}")
    if any(unicodedata.category(char) == "Cc" for char in path):
        raise ValueError("the path contains a control character")
    raw = os.fsencode(path)
    if len(raw) >= PATH_MAX or any(len(name) > NAME_MAX for name in raw.split(b"/")):
        raise ValueError("the path is too long")


def read_command(text: str) -> str:
    """Read a shell command, without the CR that a script with CRLF line endings adds."""
    if len(os.fsencode(text)) > MAX_COMMAND:
        raise ValueError(f"the command is longer than {MAX_COMMAND} bytes. Use a script instead")
    return text.removesuffix("\r")


READERS: Mapping[str, Callable[[str], str]] = {
    **dict.fromkeys(("NAME", "NODE"), read_name),
    **dict.fromkeys(("FILE", "DIR", "PATH"), read_path),
    "NODE|FILE": str,  # `signer` calls one of the two readers, depending on its first argument
    "KEY": str,  # keel.spec.recipient reads a public key in all of its spellings
    "PREFIX": str,  # blanks and quotes may be a part of a key in etcd
    "ID": read_invite_id,
    "COMMAND": read_command,
}
"""The reader of each metavar. Any other value is read by `read_word`."""
