"""Writes files that have no secrets, and prints the path of each file that differed.

Standard input has JSON: `files` maps each path to its text, and `dry_run` prevents all changes.
A text that begins with `#!` becomes executable.

Invariant: no file is replaced until all new files are on the disk. So a full disk changes nothing,
and old and new files are mixed only for the time of the renames.
"""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

from keel_postgresql.host import Host


def mode_of(text: str) -> int:
    return 0o755 if text.startswith("#!") else 0o644


def is_current(path: Path, text: str) -> bool:
    if not path.exists():
        return False
    return path.read_bytes() == text.encode() and stat.S_IMODE(path.stat().st_mode) == mode_of(text)


def make_directory(path: Path) -> None:
    """Create a directory that postgres can read, whatever root's umask is."""
    if not path.is_dir():
        make_directory(path.parent)
        path.mkdir()
        path.chmod(0o755)


def write_draft(path: Path, text: str) -> Path:
    make_directory(path.parent)
    draft = path.with_name(f".{path.name}.new")
    with draft.open("wb") as file:
        file.write(text.encode())
        file.flush()
        os.fchmod(file.fileno(), mode_of(text))
        os.fsync(file.fileno())
    return draft


def write(host: Host, files: Mapping[str, str], *, dry_run: bool) -> None:
    """Replace the files that differ, in the given order."""
    texts = {host.layout.path(name): text for name, text in files.items()}
    outdated = [path for path, text in texts.items() if not is_current(path, text)]
    if not dry_run:
        drafts = [write_draft(path, texts[path]) for path in outdated]
        for draft, path in zip(drafts, outdated, strict=True):
            draft.replace(path)
    for path in outdated:
        host.say(str(path))


def main(host: Host, _arguments: Sequence[str]) -> int:
    request = json.loads(host.read_input())
    write(host, request["files"], dry_run=request["dry_run"])
    return 0
