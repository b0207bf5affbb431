"""Plain `pytest` runs the quick tests. A test that the command line names runs in any case."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).parents[2]
FILE = "tests/test_sample.py"
SAMPLE = """
import pytest
def test_quick(): pass
@pytest.mark.exhaustive
def test_hours(): pass
"""


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ([], {"quick"}),
        (["tests"], {"quick"}),
        (["-n", "1"], {"quick"}),
        ([FILE], {"quick", "hours"}),
        ([f"{FILE}::test_hours"], {"hours"}),
        (["tests", "tests/test_other.py"], {"quick", "other"}),
        (["-k", "hours"], {"hours"}),
        (["-m", "exhaustive", "tests"], {"hours", "other"}),
    ],
)
def test_the_command_line_selects(tmp_path, arguments, expected):
    (tmp_path / "tests").mkdir()
    for name in ("pyproject.toml", "tests/conftest.py", "tests/library_caches.py"):
        shutil.copy(REPOSITORY / name, tmp_path / name)
    (tmp_path / FILE).write_text(SAMPLE)
    (tmp_path / "tests/test_other.py").write_text(SAMPLE.replace("hours", "other"))
    argv = [sys.executable, "-m", "pytest", "-rp", *arguments]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert set(re.findall(r"PASSED \S+::test_(\w+)", done.stdout)) == expected
