"""Test setups that run once per process and are copied afterwards.

Bringing up a cluster takes a hundred times as long as copying one. The first call saves the disks
and pickles the objects; every caller gets a private copy below its scratch directory. `arranged`
caches a function that makes a world, `begun` a method that sets up an empty one, and `given` turns
such a function into a fixture."""

from __future__ import annotations

import inspect
import io
import os
import pickle
import stat
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from typing import Concatenate, Generic, ParamSpec, Protocol, TypeVar

import pytest

from tests.fakes.net import CARRIED

P = ParamSpec("P")
T = TypeVar("T")


def arranged(arrange: Callable[Concatenate[Path, P], T]) -> Callable[Concatenate[Path, P], T]:
    """Cache `arrange(scratch, ...)` by its further arguments.

    The result must depend on them alone and be picklable, so it may hold no lambda."""
    kept: dict[tuple[object, ...], _Kept[T]] = {}
    form = inspect.signature(arrange)

    @wraps(arrange)
    def copy(scratch, *args, **kwargs):
        asked = _arguments(form, scratch, *args, **kwargs)
        if asked not in kept:
            kept[asked] = _keep(lambda home: arrange(home, *args, **kwargs))
        return kept[asked].below(scratch)

    return copy


def given(
    arrange: Callable[Concatenate[Path, P], T], *args: P.args, **kwargs: P.kwargs
) -> Callable[[Path], T]:
    """Return a fixture that gives each test its own copy: `world = given(three_voters)`."""

    @pytest.fixture
    def arrangement(tmp_path):
        return arrange(tmp_path, *args, **kwargs)

    return arrangement


class Beginning(Protocol):
    """The interface that `begun` needs from a world."""

    def scratch(self) -> Path:
        """The directory that holds all the world's disks."""

    def begins(self) -> tuple[object, ...]:
        """The objects whose identity must survive, the world first; empty once the world has
        nodes."""


W = TypeVar("W", bound=Beginning)


def begun(arrange: Callable[Concatenate[W, P], None]) -> Callable[Concatenate[W, P], None]:
    """Cache a method that sets up an empty world, by the world's state and the arguments. It runs
    uncached on a world that has nodes or cannot be pickled."""
    kept: dict[tuple[object, ...], _Kept[list[dict[str, object]]]] = {}
    form = inspect.signature(arrange)

    @wraps(arrange)
    def begin(world, *args, **kwargs):
        held = world.begins()
        start = _start(held, world.scratch()) if held else None
        if start is None:
            arrange(world, *args, **kwargs)
            return
        asked = (start, *_arguments(form, world, *args, **kwargs))
        if asked not in kept:
            twins = tuple(object.__new__(type(one)) for one in held)

            def play(home):
                _fill(twins, _Moved(start, home, twins).load())
                arrange(twins[0], *args, **kwargs)
                return _states(twins)

            kept[asked] = _keep(play, twins)
        _fill(held, kept[asked].below(world.scratch(), held))

    return begin


def _arguments(form: inspect.Signature, /, *args: object, **kwargs: object) -> tuple[object, ...]:
    """The arguments after the first, with the defaults of those that a call leaves out."""
    whole = form.bind(*args, **kwargs)
    whole.apply_defaults()
    return (*whole.args[1:], *whole.kwargs.items())


def _start(held: tuple[object, ...], home: Path) -> bytes | None:
    """The pickled initial state; None when it cannot be pickled."""
    objects = io.BytesIO()
    try:
        _Moving(objects, home, held).dump(_states(held))
    except (AttributeError, TypeError, pickle.PicklingError):
        return None
    return objects.getvalue()


def _states(held: tuple[object, ...]) -> list[dict[str, object]]:
    return [one.__getstate__() for one in held]


def _fill(held: tuple[object, ...], states: list[dict[str, object]]) -> None:
    for one, state in zip(held, states, strict=True):
        one.__dict__.clear()
        one.__dict__.update({sys.intern(name): value for name, value in state.items()})


@dataclass(frozen=True)
class _Kept(Generic[T]):
    disks: tuple[_Entry, ...]
    objects: bytes

    def below(self, scratch: Path, held: tuple[object, ...] = ()) -> T:
        scratch.mkdir(parents=True, exist_ok=True)
        for entry in self.disks:
            entry.write(f"{scratch}/{entry.path}")
        copy: T = _Moved(self.objects, scratch, held).load()
        return copy


def _keep(arrange: Callable[[Path], T], held: tuple[object, ...] = ()) -> _Kept[T]:
    objects = io.BytesIO()
    carried = CARRIED.copy()
    with tempfile.TemporaryDirectory(prefix="keel-arranged-") as disks:
        home = Path(disks)
        _Moving(objects, home, held).dump(arrange(home))
        entries = tuple(_entry(home, path) for path in sorted(home.rglob("*"), key=str))
    CARRIED.clear()  # the setup's requests do not count against the first test that uses it
    CARRIED.update(carried)
    return _Kept(entries, objects.getvalue())


@dataclass(frozen=True)
class _Entry:
    """A saved directory, file or symbolic link; shutil.copytree needs four times the system
    calls."""

    path: str
    mode: int
    content: bytes | str | None
    """A file's bytes, a link's target, or None for a directory."""

    def write(self, place: str) -> None:
        match self.content:
            case None:
                os.mkdir(place)
                os.chmod(place, self.mode)
            case str(target):
                os.symlink(target, place)
            case data:
                descriptor = os.open(place, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
                os.write(descriptor, data)
                os.fchmod(descriptor, self.mode)
                os.close(descriptor)


def _entry(home: Path, path: Path) -> _Entry:
    found = path.lstat()
    content: bytes | str | None = None
    if path.is_symlink():
        content = str(path.readlink())
    elif not path.is_dir():
        assert path.is_file(), path
        content = path.read_bytes()
    return _Entry(str(path).removeprefix(f"{home}/"), stat.S_IMODE(found.st_mode), content)


class _Moving(pickle.Pickler):
    """Pickles paths relative to `home`, and the `held` objects by their index."""

    def __init__(self, file: io.BytesIO, home: Path, held: tuple[object, ...]) -> None:
        super().__init__(file, protocol=pickle.HIGHEST_PROTOCOL)
        self._home = f"{home}/"
        self._places = {id(one): place for place, one in enumerate(held)}

    def persistent_id(self, obj: object) -> str | int | None:
        if isinstance(obj, Path) and f"{obj}/".startswith(self._home):  # relative_to is slow
            return f"{obj}/".removeprefix(self._home)
        return self._places.get(id(obj))


class _Moved(pickle.Unpickler):
    def __init__(self, objects: bytes, home: Path, held: tuple[object, ...]) -> None:
        super().__init__(io.BytesIO(objects))
        self._home = home
        self._held = held

    def persistent_load(self, pid: str | int) -> object:
        return self._home / pid if isinstance(pid, str) else self._held[pid]
