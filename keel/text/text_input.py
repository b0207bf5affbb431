"""Reads the files that an operator names, and decodes text that was saved with any editor.

keel's own state is read by keel.system.files, which accepts only regular files. An operator's file
may also be a symbolic link, a named pipe, /dev/stdin or the shell's `<(...)`.
"""

import json
from pathlib import Path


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


def decode_text(raw: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, UTF-16 or UTF-32, and drop the byte order mark. iconv may have doubled it."""
    return raw.decode(json.detect_encoding(raw), errors).removeprefix("\ufeff")
