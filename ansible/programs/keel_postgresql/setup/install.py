"""Installs the package that runs this program, its launchers, and the files on standard input.

The input and the output are those of files.py.

Invariant: a timer or a check finds a program at every moment, also after an interruption. So the
package comes before the launchers, the launchers come before the units that name them, and old
modules are removed last.
"""

from __future__ import annotations

import compileall
import json
import shutil
from collections.abc import Collection, Iterator, Sequence
from importlib import resources
from importlib.resources.abc import Traversable
from pathlib import Path

from keel_postgresql.host import Host
from keel_postgresql.layout import LIBRARY
from keel_postgresql.programs import PROGRAMS

from . import files

PACKAGE = "keel_postgresql"
DIRECTORY = f"{LIBRARY}/{PACKAGE}"
BYTECODE = "__pycache__"
OF_EARLIER_RELEASES = (
    f"{LIBRARY}/drop-lost-slots",
    f"{LIBRARY}/pgimport",
    f"{LIBRARY}/repair_policy.py",
    f"{LIBRARY}/{BYTECODE}",
    "/usr/local/lib/keel-postgresql-backup/pgbackup",
)


def modules(source: Traversable, target: str) -> Iterator[tuple[str, str]]:
    """Yield the installed path and the text of each module."""
    for entry in sorted(source.iterdir(), key=lambda entry: entry.name):
        if entry.is_dir():
            yield from modules(entry, f"{target}/{entry.name}")
        elif entry.name.endswith(".py"):
            yield f"{target}/{entry.name}", entry.read_text(encoding="utf-8")


def launcher_path(name: str) -> str:
    is_for_operators = name.startswith("keel-postgresql-")
    return f"/usr/local/sbin/{name}" if is_for_operators else f"{LIBRARY}/{name}"


def leftovers(directory: Path, wanted: Collection[Path]) -> Iterator[Path]:
    """Yield what does not belong to this release. Python ignores bytecode without a source."""
    for path in sorted(directory.glob("*")):
        if any(path in module.parents for module in wanted):
            yield from leftovers(path, wanted)
        elif path not in wanted and path.name != BYTECODE:
            yield path


def remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()


def compile_modules(directory: Path) -> None:
    """The user postgres cannot store bytecode here, and would compile the modules at each start."""
    for module in directory.rglob("__init__.py"):
        files.make_directory(module.with_name(BYTECODE))
    compileall.compile_dir(directory, quiet=2)
    for bytecode in directory.rglob("*.pyc"):
        bytecode.chmod(0o644)


def main(host: Host, _arguments: Sequence[str]) -> int:
    request = json.loads(host.read_input())
    source = resources.files(PACKAGE)
    package = dict(modules(source, DIRECTORY))
    launcher = source.joinpath("launcher").read_text(encoding="utf-8")
    launchers = dict.fromkeys(map(launcher_path, PROGRAMS), launcher)
    files.write(host, package | launchers | request["files"], dry_run=request["dry_run"])

    directory = host.layout.path(DIRECTORY)
    earlier = filter(Path.exists, map(host.layout.path, OF_EARLIER_RELEASES))
    for path in [*leftovers(directory, set(map(host.layout.path, package))), *earlier]:
        if not request["dry_run"]:
            remove(path)
        host.say(f"removed {path}")
    if not request["dry_run"]:
        compile_modules(directory)
    return 0
