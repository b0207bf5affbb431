"""SECURITY.md: what a stolen member can do with the members' names."""

import pytest

from tests.flow.arranged import given
from tests.flow.held import codes
from tests.flow.node.hosts_kit import expected, resolved, two_with_hosts
from tests.flow.threats.threats_kit import admit_key, deliver, keep

world = given(two_with_hosts)


def test_a_second_member_of_one_name_gets_no_name_and_causes_a_warning(world):
    world.admit("c")
    deliver(world, "c", "a", [admit_key(world, "c", "b")])
    world.sync("a")
    assert resolved(world, "a") == expected(world, "a", "ac")
    assert "name-twice" in codes(world)


def test_a_member_takes_an_unused_short_name_but_not_localhost(world):
    deliver(world, "b", "a", [admit_key(world, "b", name) for name in ("localhost", "backup")])
    world.sync("a")
    added = resolved(world, "a").keys() - expected(world, "a", "ab").keys()
    assert added == {"localhost.keel", "backup.keel", "backup"}


@pytest.mark.parametrize("name", ["deb.debian.org", "x\n192.0.2.1 localhost", "x localhost"])
def test_a_member_cannot_admit_a_name_that_is_not_one_label(world, name):
    keep(world, "a", [admit_key(world, "b", name)])
    world.sync("a")
    assert resolved(world, "a") == expected(world, "a", "ab")
