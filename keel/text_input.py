"""Reads the files that an operator names, and decodes text that was saved with any editor.

keel's own state is read by keel.system.files, which accepts only regular files. An operator's file
may also be a symbolic link, a named pipe, /dev/stdin or the shell's `<(...)`.
"""

import codecs
from pathlib import Path

_BYTE_ORDER_MARKS = {  # the mark of UTF-32 begins with that of UTF-16, so it comes first
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}


class UnreadableFile(Exception):
    """The caller turns this into the error that fits the file's purpose."""

    def __init__(self, problem: str, error_number: int | None = None) -> None:
        self.problem = problem
        self.error_number = error_number


def read_file(path: Path, *, max_bytes: int) -> bytes:
    """Return the content of a file that an operator named. A pipe can be read only once."""
    try:
        with path.open("rb") as file:
            raw = file.read(max_bytes + 1)
    except OSError as error:
        raise UnreadableFile(str(error.strerror).lower(), error.errno) from error
    if len(raw) > max_bytes:
        raise UnreadableFile(f"the file is larger than the limit of {max_bytes} bytes")
    return raw


def encoding_of(raw: bytes) -> str:
    """Detect UTF-16 and UTF-32, which Windows writes, by the first bytes. The default is UTF-8."""
    for mark, encoding in _BYTE_ORDER_MARKS.items():
        if raw.startswith(mark):
            return encoding
    match tuple(raw[:2]):  # without a mark, an ASCII character in UTF-16 has one zero byte
        case (first, 0) if first:
            return "utf-16-le"
        case (0, second) if second:
            return "utf-16-be"
    return "utf-8"


def decode_text(raw: bytes) -> str:
    """Return the text without its byte order mark. Raises UnicodeDecodeError, a ValueError."""
    return raw.decode(encoding_of(raw)).removeprefix("\ufeff")
