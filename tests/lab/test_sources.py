"""The lab builds from a clone, from a shallow clone and from an unpacked archive."""

import shutil
import subprocess
from pathlib import Path

import pytest

from netns.images import sources


def git(directory, *words):
    argv = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", *words]
    return subprocess.run(argv, cwd=directory, check=True, capture_output=True, text=True).stdout


@pytest.fixture
def clone(tmp_path):
    """A clone with two commits, an ignored file, and a file that does not count as a source."""
    root = tmp_path / "clone"
    (root / "tests").mkdir(parents=True)
    git(root, "init")
    (root / ".gitignore").write_text("*.pyc\n")
    for name in ("tests/test.py", "code.pyc"):
        (root / name).touch()
    for text in ("old", "new"):
        (root / "code.py").write_text(text)
        git(root, "add", ".")
        git(root, "commit", "-m", text)
    return root


def unpacked(clone, target):
    return shutil.copytree(clone, target, ignore=shutil.ignore_patterns(".git"))


def first_commit(clone):
    return git(clone, "rev-parse", "HEAD~").strip()


def test_an_archive_has_the_same_sources_as_its_clone(clone, tmp_path):
    expected = [Path(".gitignore"), Path("code.py")]
    assert sources.files(clone) == expected
    assert sources.files(unpacked(clone, tmp_path / "archive")) == expected


def test_an_archive_inside_another_repository_is_not_a_clone(clone, tmp_path):
    archive = unpacked(clone, tmp_path / "archive").rename(clone / "ignored.pyc")
    assert Path("code.py") in sources.files(archive)
    with pytest.raises(sources.NoHistory, match="not a git clone"):
        sources.require_commit(first_commit(clone), archive)


def test_a_clone_gives_the_sources_of_an_earlier_commit(clone, tmp_path):
    target = tmp_path / "old"
    target.mkdir()
    sources.unpack_commit(target, first_commit(clone), clone)
    assert {path.name for path in target.iterdir()} == {".gitignore", "code.py"}
    assert (target / "code.py").read_text() == "old"


def test_a_shallow_clone_names_the_command_that_fetches_the_commit(clone, tmp_path):
    git(tmp_path, "clone", "--depth=1", clone.as_uri(), "shallow")
    with pytest.raises(sources.NoHistory, match="`git fetch --unshallow`"):
        sources.require_commit(first_commit(clone), tmp_path / "shallow")
    git(tmp_path / "shallow", "fetch", "--unshallow")
    sources.require_commit(first_commit(clone), tmp_path / "shallow")
