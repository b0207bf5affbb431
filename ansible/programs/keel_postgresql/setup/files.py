"""Writes files, and prints the path of each file that differed.

Standard input has JSON: `files` maps each path to its text, and `dry_run` prevents all changes.
A text that begins with `#!` becomes executable. Only root and postgres can read Patroni's
configuration, which has passwords.

Invariant: no file is replaced until all new files are on the disk. So a full disk changes nothing,
and old and new files are mixed only for the time of the renames. A power cut leaves no empty file.
"""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

from keel_postgresql import durable
from keel_postgresql.host import Host


def mode_of(host: Host, path: Path, text: str) -> int:
    if path == host.layout.config:
        return 0o640
    return 0o755 if text.startswith("#!") else 0o644


def is_current(path: Path, text: str, mode: int) -> bool:
    if not path.exists():
        return False
    return path.read_bytes() == text.encode() and stat.S_IMODE(path.stat().st_mode) == mode


def make_directory(path: Path) -> None:
    """Create a directory that postgres can read, whatever root's umask is."""
    if not path.is_dir():
        make_directory(path.parent)
        path.mkdir()
        path.chmod(0o755)


def write_draft(host: Host, path: Path, text: str) -> Path:
    make_directory(path.parent)
    draft = path.with_name(f".{path.name}.new")
    draft.unlink(missing_ok=True)
    with open(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        if path == host.layout.config:
            host.give_to_postgres(draft, only_group=True)
        file.write(text.encode())
        file.flush()
        os.fchmod(file.fileno(), mode_of(host, path, text))
        os.fsync(file.fileno())
    return draft


def write(host: Host, files: Mapping[str, str], *, dry_run: bool) -> None:
    """Replace the files that differ, in the given order."""
    texts = {host.layout.path(name): text for name, text in files.items()}
    outdated = [
        path
        for path, text in texts.items()
        if not is_current(path, text, mode_of(host, path, text))
    ]
    if not dry_run:
        drafts = [write_draft(host, path, texts[path]) for path in outdated]
        for draft, path in zip(drafts, outdated, strict=True):
            draft.replace(path)
        durable.sync(*{path.parent for path in outdated})
    for path in outdated:
        host.say(str(path))


def main(host: Host, _arguments: Sequence[str]) -> int:
    request = json.loads(host.read_input())
    write(host, request["files"], dry_run=request["dry_run"])
    return 0
