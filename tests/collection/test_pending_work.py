"""The search for updates and restarts that wait on a host of the database."""

import os
import runpy
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.system import apt_kit

PROGRAM = Path(__file__).parents[2] / "ansible/roles/postgresql/files/pending_work.py"
pending = SimpleNamespace(**runpy.run_path(str(PROGRAM)))

YEAR = 365 * 86400
POLICY = """\
patroni:
  Installed: 4.0.7-3~deb13u1
  Candidate: 4.0.7-3~deb13u2
  Version table:
     4.0.7-3~deb13u2 500
libpq5:
  Installed: 17.12-0+deb13u1
  Candidate: 17.12-0+deb13u1
haproxy:
  Installed: (none)
  Candidate: 3.0.11-1
"""


def test_only_installed_packages_are_updated():
    assert pending.has_updates(POLICY) == {"patroni": True, "libpq5": False}


def test_only_a_package_from_the_life_of_a_process_needs_a_restart(tmp_path):
    ages = {"old": YEAR, "new": 0, "from-a-wrong-clock": -YEAR}
    for name, age in ages.items():
        (tmp_path / f"{name}.list").touch()
        os.utime(tmp_path / f"{name}.list", (0, time.time() - age))
    assert pending.replaced_packages(os.getpid(), [*ages, "absent"], tmp_path) == ["new"]


def test_a_stopped_server_needs_no_restart(tmp_path):
    pid = pending.server_pid(tmp_path)
    assert pending.replaced_files(pid) == pending.replaced_packages(pid, ["patroni"]) == []


@pytest.mark.parametrize(
    ("name", "old", "new", "expected"),
    [
        ("max_connections", "100", "50", True),
        ("max_connections", "50", "100", False),
        ("shared_buffers", "2GB", "1GB", False),
    ],
)
def test_only_a_lowered_limit_must_reach_the_primary_first(name, old, new, expected):
    assert pending.lowers_limit({name: {"old_value": old, "new_value": new}}) is expected


def test_many_reasons_leave_room_for_the_hint():
    facts = {"updates": [], "restart": list("abcde"), "port_restart": []}
    assert pending.summary(facts) == "A restart waits because of a, b, c and 2 more"
    assert pending.summary(facts | {"restart": []}) == ""


@pytest.mark.parametrize(
    ("offered", "warning"),
    [
        ("18", "PostgreSQL 17 gets no updates, because apt offers only version 18"),
        ("15 19 17-pgvector", "PostgreSQL 17 gets no updates, because apt offers only version 19"),
        ("17 18", ""),
        ("", ""),
    ],
)
def test_a_server_that_has_left_apts_indexes_is_reported(tmp_path, offered, warning):
    packages = [f"postgresql-{name}=1.0-1" for name in offered.split()]
    variable = apt_kit.set_up(tmp_path, installed=["postgresql-17=17.6-1"], offered=packages)
    assert pending.unmaintained(17, ("env", variable, "apt-cache")) == warning
