"""Keeps damaged state files in /var/lib/keel/damaged, each with a note for the operator."""

from collections.abc import Iterator
from pathlib import Path

from keel.ports import Host
from keel.results.errors import StateCorrupt

NOTE = ".note"


def set_aside(host: Host, path: Path, *, became: str, instead: bytes | None) -> None:
    """Keep a copy of the damaged file, and replace the file atomically with `instead`.

    `became` is the text of the note: what was wrong with the file, and what keel has done about it.
    If `instead` is None, the file is removed.
    """
    host.files.make_dir(host.paths.damaged)
    copy = host.paths.damaged / "_".join(path.relative_to(host.paths.root / "var/lib").parts)
    host.files.write(copy.with_name(copy.name + NOTE), f"{path}\n{became}\n".encode())
    raw = readable(host, path)
    # A rename cannot cross file systems, and the marker in etcd's data may be on another disk. So
    # only a file that cannot be read is renamed instead of copied.
    if raw is not None:
        host.files.write(copy, raw)
    elif host.files.exists(path):
        host.files.remove(copy)
        host.files.rename(path, copy)
    if instead is None:
        host.files.remove(path)
    else:
        host.files.make_dir(path.parent)
        host.files.write(path, instead)


def readable(host: Host, path: Path) -> bytes | None:
    try:
        return host.files.read(path)
    except StateCorrupt:
        return None


def list_damaged(host: Host) -> Iterator[tuple[str, str]]:
    """Yield the original path of each damaged file, and the text of its note."""
    for note in (host.paths.damaged / name for name in host.files.names(host.paths.damaged)):
        if note.suffix == NOTE:
            text = (readable(host, note) or b"").decode(errors="replace")
            path, _, became = text.strip().partition("\n")
            yield path or str(note), became or "the note about the file is also unreadable"
