"""A real directory that records every disk operation, and a model that replays the record.

`DiskModel` shows what POSIX allows a disk to contain after a power cut. Content is durable once its
file was synced, and a name once its directory was synced. Anything else may or may not survive;
`Unsynced` has the cases that the tests use.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from msgspec import Struct

from keel.system.disk import Disk, owner_name
from tests.fakes.effects import Effects


class Primitive(Struct, frozen=True):  # A world has thousands, and a Struct unpickles fastest.
    """One call of keel.system.disk, with paths relative to the node's root. Its text is the same in
    every run, because the PID and the counter are removed from temporary names."""

    name: str
    path: str
    target: str = ""
    data: bytes = b""
    offset: int = 0
    mode: int = 0
    owner: str | None = None

    def __str__(self) -> str:
        arrow = f" -> {self.target}" if self.target else ""
        return re.sub(r"\.\d+-\d+\.keel-tmp", ".keel-tmp", f"disk {self.name} {self.path}{arrow}")


class RecordingDisk(Disk):
    """A disk below `root`. Owners are recorded, but not applied.

    `fail` maps the name of an operation to the error number of its next call. `refuse` is called
    for every operation, and returns an error number to make it fail.
    """

    def __init__(self, root: Path, effects: Effects) -> None:
        self._root = root
        self.effects = effects
        self.trace: list[Primitive] = []
        self.owners: dict[str, str] = {}
        self.fail: dict[str, int] = {}
        self.refuse: Callable[[Primitive], int | None] = _nothing

    def create(self, path: Path, data: bytes, *, mode: int, owner: str | None) -> None:
        self._happen("create", path, data=data, mode=mode, owner=owner)
        super().create(path, data, mode=mode, owner=None)
        if owner is not None:
            self.owners[self._below(path)] = owner

    def try_write(self, directory: Path) -> None:
        """This changes nothing, so it is not recorded."""
        if "try_write" in self.fail:
            raise OSError(self.fail.pop("try_write"), "as the test wants it", str(directory))
        super().try_write(directory)

    def sync_file(self, path: Path) -> None:
        self._happen("sync_file", path)

    def write_at(self, path: Path, offset: int, data: bytes) -> None:
        self._happen("write_at", path, offset=offset, data=data)
        super().write_at(path, offset, data)

    def truncate(self, path: Path, size: int) -> None:
        self._happen("truncate", path, offset=size)
        super().truncate(path, size)

    def link(self, source: Path, target: Path) -> None:
        self._happen("link", source, target=self._below(target))
        super().link(source, target)

    def rename(self, source: Path, target: Path) -> None:
        self._happen("rename", source, target=self._below(target))
        super().rename(source, target)
        owner = self.owners.pop(self._below(source), None)
        if owner is not None:
            self.owners[self._below(target)] = owner

    def unlink(self, path: Path) -> None:
        self._happen("unlink", path)
        super().unlink(path)

    def mkdir(self, path: Path, *, mode: int) -> None:
        self._happen("mkdir", path, mode=mode)
        super().mkdir(path, mode=mode)

    def rmdir(self, path: Path) -> None:
        self._happen("rmdir", path)
        super().rmdir(path)

    def set_access(self, path: Path, *, mode: int, owner: str | None) -> None:
        self._happen("set_access", path, mode=mode, owner=owner)
        super().set_access(path, mode=mode, owner=None)
        if owner is not None:
            self.owners[self._below(path)] = owner

    def set_tree_owner(self, path: Path, owner: str) -> None:
        below = f"{self._below(path)}/"
        self.owners |= {name: owner for name in self.owners if f"{name}/".startswith(below)}

    def access(self, path: Path) -> tuple[int, str]:
        mode, _ = super().access(path)
        return mode, owner_name(self.owners.get(self._below(path), "root"))

    def sync_dir(self, path: Path) -> None:
        self._happen("sync_dir", path)
        if path.is_symlink():  # A sync is slow, but a link must pass the real code.
            super().sync_dir(path)

    def _below(self, path: Path) -> str:
        text, root = str(path), f"{self._root}/"
        if text.startswith(root):  # relative_to is slower than the write itself
            return text.removeprefix(root)
        return str(path.relative_to(self._root))

    def _happen(
        self,
        name: str,
        path: Path,
        *,
        target: str = "",
        data: bytes = b"",
        offset: int = 0,
        mode: int = 0,
        owner: str | None = None,
    ) -> None:
        step = Primitive(
            name=name,
            path=self._below(path),
            target=target,
            data=data,
            offset=offset,
            mode=mode,
            owner=owner,
        )
        if name in self.fail:
            number = self.fail.pop(name)
            raise OSError(number, "as the test wants it", str(path))
        refused = self.refuse(step)
        if refused is not None:
            raise OSError(refused, "as the test wants it", str(path))
        self.effects.happen(str(step))
        self.trace.append(step)


class Unsynced(Enum):
    """What survives a power cut of the names and content that were not synced."""

    DROPPED = "no name and no byte that was not synced"
    NAMES_KEPT = "every name, but no byte that was not synced"
    KEPT = "everything"


@dataclass(eq=False)
class _File:
    data: bytes
    mode: int
    synced: bytes = b""

    def content(self, unsynced: Unsynced) -> bytes:
        return self.data if unsynced is Unsynced.KEPT else self.synced


@dataclass(eq=False)
class _Directory:
    mode: int
    entries: dict[str, _File | _Directory] = field(default_factory=dict)
    synced: dict[str, _File | _Directory] = field(default_factory=dict)

    def there(self, unsynced: Unsynced) -> dict[str, _File | _Directory]:
        return self.synced if unsynced is Unsynced.DROPPED else self.entries


class DiskModel:
    """A disk that tracks what is durable. It starts with the content of `root`, all durable."""

    def __init__(self, root: Path | None = None) -> None:
        self._root = _Directory(0o755)
        if root is not None:
            self._root = _load(root)

    def apply(self, step: Primitive) -> None:
        parent, name = self._place(step.path)
        match step.name:
            case "create":
                parent.entries[name] = _File(step.data, step.mode)
            case "sync_file":
                found = self._file(step.path)
                found.synced = found.data
            case "write_at":
                found = self._file(step.path)
                end = step.offset + len(step.data)
                found.data = found.data[: step.offset] + step.data + found.data[end:]
            case "truncate":
                found = self._file(step.path)
                found.data = found.data[: step.offset]
            case "link":
                target, target_name = self._place(step.target)
                target.entries[target_name] = parent.entries[name]
            case "rename":
                target, target_name = self._place(step.target)
                written_elsewhere = _File(b"", step.mode)  # by another program, such as etcdctl
                target.entries[target_name] = parent.entries.pop(name, written_elsewhere)
            case "unlink" | "rmdir":
                parent.entries.pop(name, None)
            case "mkdir":
                parent.entries[name] = _Directory(step.mode)
            case "set_access":
                self._directory(step.path).mode = step.mode
            case "sync_dir":
                directory = self._directory(step.path)
                directory.synced = dict(directory.entries)
            case _:
                raise AssertionError(step.name)

    def write_image(self, target: Path, unsynced: Unsynced) -> Path:
        """Write the disk to a new directory, as it may be after a power cut at this point."""
        _save(self._root, target, unsynced)
        return target

    def image(self, unsynced: Unsynced) -> dict[str, bytes | None]:
        """Return the same image as a mapping from path to content, with None for a directory."""
        return dict(_flat(self._root, "", unsynced))

    def _place(self, path: str) -> tuple[_Directory, str]:
        place = Path(path)
        return self._directory(str(place.parent)), place.name

    def _directory(self, path: str) -> _Directory:
        found: _File | _Directory = self._root
        for part in Path(path).parts:
            assert isinstance(found, _Directory)
            # A missing directory was created by another program, such as cp.
            found = found.entries.setdefault(part, _Directory(0o700))
        assert isinstance(found, _Directory)
        return found

    def _file(self, path: str) -> _File:
        parent, name = self._place(path)
        found = parent.entries[name]
        assert isinstance(found, _File)
        return found


def power_cuts(before: DiskModel, trace: list[Primitive]) -> Iterator[tuple[int, DiskModel]]:
    """Yield the length of each prefix of the trace, and the disk after it. `before` is modified."""
    yield 0, before
    for number, step in enumerate(trace, start=1):
        before.apply(step)
        yield number, before


def _load(path: Path) -> _Directory:
    directory = _Directory(path.stat().st_mode & 0o7777)
    for child in sorted(path.iterdir()):
        mode = child.stat().st_mode & 0o7777
        if child.is_dir():
            directory.entries[child.name] = _load(child)
        else:
            data = child.read_bytes()
            directory.entries[child.name] = _File(data, mode, data)
    directory.synced = dict(directory.entries)
    return directory


def _flat(
    directory: _Directory, below: str, unsynced: Unsynced
) -> Iterator[tuple[str, bytes | None]]:
    for name, node in directory.there(unsynced).items():
        if isinstance(node, _Directory):
            yield f"{below}{name}", None
            yield from _flat(node, f"{below}{name}/", unsynced)
        else:
            yield f"{below}{name}", node.content(unsynced)


def _save(directory: _Directory, target: Path, unsynced: Unsynced) -> None:
    target.mkdir(parents=True)
    for name, node in directory.there(unsynced).items():
        if isinstance(node, _Directory):
            _save(node, target / name, unsynced)
        else:
            (target / name).write_bytes(node.content(unsynced))
            (target / name).chmod(node.mode)
    target.chmod(directory.mode)


def _nothing(primitive: Primitive) -> int | None:
    """The default of `refuse`; a named function, so that it can be pickled."""
    return None
