"""`make help` names its targets by hand, so a renamed target would vanish from it unnoticed."""

import re
import subprocess

from tests.conventions.docs_kit import REPOSITORY


def listed_by(target):
    argv = ["make", "--silent", "--no-print-directory", target]
    done = subprocess.run(argv, cwd=REPOSITORY, capture_output=True, text=True, check=True)
    return re.findall(r"(?m)^ *([a-z][a-z-]*) +\S", done.stdout)


def test_help_shows_each_target_that_it_names_and_help_all_shows_more():
    groups = re.findall(r"\$\(call describe,([a-z -]+)\)", (REPOSITORY / "Makefile").read_text())
    common = listed_by("help")
    assert common == " ".join(groups).split()
    assert {"tour", "demo", "check"} < set(common) < set(listed_by("help-all"))
    assert len(common) <= 12
