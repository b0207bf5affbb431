"""The shell scripts in the packages, in the Ansible collection and of CI pass shellcheck."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import keel
from keel.cli import manual

REPOSITORY = Path(keel.__file__).parent.parent
SHELLCHECK = shutil.which("shellcheck", path=f"{Path(sys.executable).parent}:/usr/bin:/bin")
SCRIPTS = sorted(
    path
    for path in (REPOSITORY / "debian").glob("*")
    if path.suffix in (".postinst", ".prerm", ".postrm")
)
COLLECTION_SCRIPTS = sorted(
    path
    for path in REPOSITORY.glob("ansible/**/files/*")
    if path.is_file() and path.read_text().startswith("#!/bin/sh")
)


def check(path):
    assert SHELLCHECK, "shellcheck is missing: `make venv`, or apt-get install shellcheck"
    done = subprocess.run([SHELLCHECK, path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.name)
def test_a_maintainer_script_passes_shellcheck(path):
    check(path)


def test_the_collection_s_scripts_pass_shellcheck():
    for path in COLLECTION_SCRIPTS:
        check(path)


def test_the_scripts_of_ci_pass_shellcheck():
    for name in (".ci/run", ".ci/job", ".ci/container", "release/dist", "release/sign"):
        check(REPOSITORY / name)


def test_the_bash_completion_passes_shellcheck(tmp_path):
    script = tmp_path / "keel.bash"
    script.write_text(manual.everything()["keel.bash"])
    check(script)
