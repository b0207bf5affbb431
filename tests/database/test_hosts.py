"""What the role `postgresql` decides about the port's servers, bridges and sites."""

import pytest

from tests.database.filters_kit import filters

FILTERS = filters("postgresql_hosts")
STATUS = {
    "self": {"name": "b", "address": "fd00::b"},
    "members": [{"name": name, "address": f"fd00::{name}"} for name in "acd"],
}


def test_the_port_asks_all_members_only_if_a_name_is_unknown():
    assert list(FILTERS["postgresql_servers"](STATUS, ["c", "b", "a"])) == list("abc")
    assert list(FILTERS["postgresql_servers"](STATUS, ["a", "b", "db3"])) == list("abcd")


@pytest.mark.parametrize(
    ("destination", "device", "is_open"),
    [
        ("default", "eth0", True),
        ("10.88.0.0/16", "podman0", True),
        ("10.0.0.0/8", "eth0", True),
        ("10.88.3.0/24", "eth0", False),
        ("10.88.0.1", "eth0", False),
    ],
)
def test_a_bridge_is_closed_if_the_lan_has_its_addresses(destination, device, is_open):
    routes = [{"dst": destination, "dev": device}]
    assert bool(FILTERS["postgresql_open_bridges"]({"podman0": "10.88.0.1/16"}, routes)) == is_open


def test_only_hosts_of_the_database_count_for_a_shared_site():
    status = {"sites": [{"members": ["a", "d"]}, {"members": ["b", "c", "e"]}]}
    assert FILTERS["postgresql_shared_sites"](status, list("abc")) == [["b", "c"]]
    assert FILTERS["postgresql_shared_sites"](STATUS, list("abc")) == []


@pytest.mark.parametrize(
    ("taken", "configured", "port"),
    [(["22"], None, 5000), (["5000", "5001"], None, 5002), ([], 5001, 5001)],
)
def test_a_host_takes_the_first_free_port_and_keeps_it(taken, configured, port):
    host = {"other_listeners": dict.fromkeys(taken, "registry"), "configured_port": configured}
    assert FILTERS["postgresql_default_port"](host) == port
