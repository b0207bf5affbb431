"""The search for updates and restarts that wait on a host of the database."""

import os
import subprocess

import pytest

from keel_postgresql.health import pending
from keel_postgresql.host import Done, Process
from tests.database.fakes.host import NOW, FakeHost
from tests.system import apt_kit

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
    host = FakeHost(tmp_path)
    host.running = [Process(pid=7, title="patroni", seconds=60)]
    lists = host.layout.path(pending.PACKAGE_LISTS)
    lists.mkdir(parents=True)
    ages = {"old": YEAR, "new": 0, "from-a-wrong-clock": -YEAR}
    for name, age in ages.items():
        (lists / f"{name}.list").touch()
        os.utime(lists / f"{name}.list", (0, NOW - age))
    assert pending.replaced_packages(host, 7, [*ages, "absent"]) == ["new"]


def test_a_stopped_server_needs_no_restart(tmp_path):
    host = FakeHost(tmp_path)
    pid = pending.server_pid(host)
    assert pending.replaced_files(host, pid) == []
    assert pending.replaced_packages(host, pid, ["patroni"]) == []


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
    host = FakeHost(tmp_path / "host")
    host.programs["apt-cache"] = lambda call: Done(
        output=subprocess.check_output(["env", variable, *call.argv], text=True)
    )
    assert pending.unmaintained(host, 17) == warning
