"""Writes files that have no secrets, and prints the path of each file that differed.

Standard input has JSON: `files` maps each path to its text, and `dry_run` prevents all changes.
A text that begins with `#!` becomes executable.
"""

import json
import os
import stat
import sys
from pathlib import Path


def is_current(path: Path, content: bytes, mode: int) -> bool:
    if not path.exists():
        return False
    return path.read_bytes() == content and stat.S_IMODE(path.stat().st_mode) == mode


def write(path: Path, content: bytes, mode: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f".{path.name}.new")
    with draft.open("wb") as file:
        file.write(content)
        file.flush()
        os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())
    draft.replace(path)


def main() -> None:
    request = json.load(sys.stdin)
    os.umask(0o022)
    for name, text in request["files"].items():
        mode = 0o755 if text.startswith("#!") else 0o644
        if not is_current(Path(name), text.encode(), mode):
            if not request["dry_run"]:
                write(Path(name), text.encode(), mode)
            sys.stdout.write(f"{name}\n")


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(str(error))
