"""The source files that the lab builds: those of the checkout, and those of earlier releases.

The checkout may be a clone, a shallow clone or an unpacked archive. Only a clone with its history
contains the earlier releases.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
NO_SOURCES = ("netns/", "tests/", ".ci/", ".github/", "release/", "ansible/")
"""These directories are not part of a package, so changes in them cause no rebuild."""
GIT = ("git", "-c", "safe.directory=*")


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """An earlier release. `image` names the lab's image that has its packages."""

    version: str
    commit: str
    image: str


PREVIOUS = Release(
    version="0.12.0", commit="a976c8a387ee031431408138a727a021c089b4ea", image="released"
)
"""The release that upgrades are tested from. Each release updates it, together with tests/state."""
RELEASE_0_4 = Release(
    version="0.4.0", commit="496b4358c67abc6bf062de9238c456f59a19e919", image="released-0.4"
)
"""Its collection sets up a database without backups and without the local port."""
RELEASES = {one.image: one for one in (PREVIOUS, RELEASE_0_4)}


class NoHistory(Exception):
    """An earlier release cannot be built from these sources. The text says why."""


def files(checkout: Path, *, skipped: tuple[str, ...] = NO_SOURCES) -> list[Path]:
    """Return the tracked files, and the new files that .gitignore does not exclude."""
    if _is_clone(checkout):
        listed = _list_files(checkout, checkout / ".git")
    else:
        with tempfile.TemporaryDirectory() as empty:
            subprocess.run([*GIT, "init", "--quiet", "--bare", empty], check=True)
            listed = _list_files(checkout, Path(empty))
    names = {name for name in listed if name and not name.startswith(skipped)}
    found = ((name, checkout / name) for name in sorted(names))
    return [Path(name) for name, path in found if path.is_symlink() or path.is_file()]


def _is_clone(checkout: Path) -> bool:
    """Check for .git directly. git would also accept an archive unpacked inside a repository."""
    return (checkout / ".git").exists()


def _list_files(checkout: Path, repository: Path) -> list[str]:
    argv = [*GIT, f"--git-dir={repository}", f"--work-tree={checkout}", "ls-files", "-z"]
    argv += ["--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(argv, cwd=checkout, check=True, capture_output=True, text=True)
    return listed.stdout.split("\0")


def digest(root: Path, names: Iterable[Path]) -> str:
    """Return a hash of the files' names, executable bits and contents."""
    total = hashlib.sha256()
    for name in names:
        path = root / name
        runs = path.lstat().st_mode & 0o100
        raw = os.fsencode(path.readlink()) if path.is_symlink() else path.read_bytes()
        content = hashlib.sha256(raw).hexdigest()
        total.update(f"{name} {runs:o} {content}\n".encode())
    return total.hexdigest()[:12]


def copy(checkout: Path, names: Iterable[Path], target: Path) -> None:
    """Copy these files of the checkout to a directory that a build may write to."""
    for name in names:
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(checkout / name, target / name, follow_symlinks=False)


def copy_everything(target: Path) -> None:
    """Copy the checkout with its tests and its lab, but without ignored files."""
    copy(CHECKOUT, files(CHECKOUT, skipped=()), target)


def require_commit(commit: str, checkout: Path = CHECKOUT) -> None:
    """Raise NoHistory unless the checkout has this commit."""
    needs = f"needs commit {commit[:7]} of an earlier release"
    if not _is_clone(checkout):
        raise NoHistory(f"{needs}, and these sources are not a git clone")
    argv = [*GIT, "cat-file", "-e", f"{commit}^{{commit}}"]
    if subprocess.run(argv, cwd=checkout, check=False, capture_output=True).returncode != 0:
        raise NoHistory(f"{needs}, which this clone lacks; `git fetch --unshallow` fetches it")


def unpack_commit(target: Path, commit: str, checkout: Path = CHECKOUT, *, only: str = "") -> None:
    """Write the commit's sources, or `only` one of its paths, to `target`. Raises NoHistory."""
    require_commit(commit, checkout)
    paths = [only] if only else [".", *(f":(exclude){name}" for name in NO_SOURCES)]
    argv = [*GIT, "archive", commit, "--", *paths]
    archive = subprocess.run(argv, cwd=checkout, check=True, stdout=subprocess.PIPE).stdout
    subprocess.run(["tar", "--extract", f"--directory={target}"], input=archive, check=True)
