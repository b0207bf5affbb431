"""The state of a running lab between two commands: one JSON file per instance, under /run."""

from __future__ import annotations

import contextlib
import dataclasses
import fcntl
import json
import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from netns.network.link import Pair
from netns.network.topology import Family, Mode, Name, Nat, Quality

BASE = Path("/run/keel-lab")


@dataclass(slots=True, kw_only=True)
class State:
    """One lab instance. `anchor_started` distinguishes the anchor from a reuse of its PID."""

    anchor_pid: int
    anchor_started: str
    members: list[Name]
    layers: list[Path]
    backend: str
    seed: int
    mode: Mode
    family: Family
    hosts: dict[Name, int] = field(default_factory=dict)
    nat: dict[Name, Nat] = field(default_factory=dict)
    qualities: dict[Pair, Quality] = field(default_factory=dict)


def directory(instance: str) -> Path:
    return BASE / instance


def encode(state: State) -> str:
    """Return the text of the state file."""
    record = dataclasses.asdict(state)
    record["layers"] = [str(layer) for layer in state.layers]
    record["qualities"] = [[*pair, dataclasses.asdict(q)] for pair, q in state.qualities.items()]
    return json.dumps(record, indent=1) + "\n"


def decode(text: str) -> State:
    """Parse the text of a state file."""
    record = json.loads(text)
    record["layers"] = [Path(layer) for layer in record["layers"]]
    record["qualities"] = {(a, b): Quality(**quality) for a, b, quality in record["qualities"]}
    record["mode"] = Mode(record["mode"])
    record["family"] = Family(record["family"])
    record["nat"] = {name: Nat(kind) for name, kind in record.get("nat", {}).items()}
    return State(**record)


def read(instance: str) -> State | None:
    """Return the instance's state, or None if it has none. The anchor may have exited."""
    try:
        return decode((directory(instance) / "state.json").read_text())
    except FileNotFoundError:
        return None


def write(instance: str, state: State) -> None:
    target = directory(instance) / "state.json"
    temporary = target.with_suffix(".new")
    temporary.write_text(encode(state))
    temporary.rename(target)


def started(pid: int) -> str:
    """Return a process's start time in kernel ticks, or "" if the process does not exist."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[19]
    except (FileNotFoundError, ProcessLookupError):  # The process may exit during the read.
        return ""


def alive(state: State) -> bool:
    return bool(state.anchor_started) and started(state.anchor_pid) == state.anchor_started


@contextlib.contextmanager
def locked(instance: str) -> Iterator[None]:
    """Allow only one command at a time on an instance."""
    descriptor = _lock(instance)
    try:
        yield
    finally:
        os.close(descriptor)


def forget(instance: str) -> None:
    """Delete the instance's files, and finally its lock file. No process is stopped."""
    shutil.rmtree(directory(instance), ignore_errors=True)
    _lock_path(instance).unlink(missing_ok=True)
    with contextlib.suppress(OSError):  # Another lab uses the directory.
        BASE.rmdir()


def _lock(instance: str) -> int:
    """Return a descriptor that holds the lock. Retry if `forget` has deleted the lock file."""
    path = _lock_path(instance)
    while True:
        with contextlib.suppress(FileNotFoundError, FileExistsError):  # A race with `forget`.
            BASE.mkdir(mode=0o700, parents=True, exist_ok=True)
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            if _is_file(descriptor, path):
                return descriptor
            os.close(descriptor)


def _is_file(descriptor: int, path: Path) -> bool:
    """Return whether `path` is the open file. An exception here would leak the lock."""
    try:
        return os.path.samestat(path.stat(), os.fstat(descriptor))
    except FileNotFoundError:
        return False


def _lock_path(instance: str) -> Path:
    return BASE / f".{instance}.lock"
