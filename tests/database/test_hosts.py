"""What the role `postgresql` decides about the port's servers, bridges, sites and survivors."""

import json
from base64 import b64encode

import pytest

from tests.database.filters_kit import filters

FILTERS = filters("postgresql_hosts")
STATUS = {
    "self": {"name": "b", "address": "fd00::b"},
    "members": [{"name": name, "address": f"fd00::{name}"} for name in "acd"],
}
SYNC = json.dumps({"leader": "a", "sync_standby": "b,c", "quorum": 1})
LAST_C = json.dumps({"leader": "a", "sync_standby": "c"})
PROMOTED = json.dumps({"keel_promotion": {"name": "a", "timeline": 2}})
ONLY_C = {"a": False, "b": False, "c": True}


def listing(keys):
    def encode(text):
        return b64encode(text.encode()).decode()

    pairs = [{"key": encode(f"/service/keel/{key}"), "value": encode(keys[key])} for key in keys]
    return json.dumps({"kvs": pairs})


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
    ("keys", "has_data", "stranded"),
    [
        pytest.param({"sync": SYNC}, ONLY_C, ["c"], id="two hosts are new"),
        pytest.param({"sync": SYNC}, {"c": True}, ["c"], id="two hosts are away"),
        pytest.param({"sync": SYNC, "leader": "a"}, ONLY_C, ["c"], id="the lock has not expired"),
        pytest.param({"sync": SYNC, "members/a": "{}"}, ONLY_C, ["c"], id="an empty host runs"),
        pytest.param({"sync": SYNC, "members/a": "{}"}, {"c": True}, [], id="a limited run"),
        pytest.param({"sync": SYNC, "leader": "c"}, ONLY_C, [], id="just promoted"),
        pytest.param(
            {"sync": SYNC}, {"a": True, "b": False, "c": False}, [], id="the primary survives"
        ),
        pytest.param(
            {"sync": LAST_C}, {"a": False, "c": True}, ["c"], id="a is new, and b is away"
        ),
        pytest.param({"sync": SYNC, "config": PROMOTED}, {"a": True}, [], id="it survives alone"),
        pytest.param({"sync": SYNC}, {"a": True}, ["a"], id="no record says that it was the last"),
        pytest.param({"sync": LAST_C}, {"c": True}, ["c"], id="c may be a slow standby"),
        pytest.param(
            {"sync": LAST_C, "leader": "c", "members/c": '{"role": "replica"}'},
            {"c": True},
            ["c"],
            id="c waits in the guard",
        ),
        pytest.param({"sync": '{"leader":"a"}'}, {"b": True, "c": True}, [], id="a was alone"),
        pytest.param({"sync": SYNC}, {"b": True, "c": True}, [], id="both standbys survive"),
        pytest.param({"sync": LAST_C}, ONLY_C, [], id="b died first"),
        pytest.param({"sync": '{"leader":"a","sync_standby":"b"}'}, ONLY_C, ["c"], id="c was away"),
        pytest.param({}, ONLY_C, [], id="etcd has no keys"),
    ],
)
def test_a_standby_is_stranded_only_if_it_may_lack_commits(keys, has_data, stranded):
    assert FILTERS["postgresql_stranded_standbys"](listing(keys), has_data, 3) == stranded


@pytest.mark.parametrize(("timeline", "stranded"), [(1, ["b", "c"]), (2, []), (None, [])])
@pytest.mark.parametrize(
    "trace", [{"history": '[[1, 4096, "no recovery target specified"]]'}, {"config": PROMOTED}]
)
def test_standbys_are_stranded_if_none_has_followed_the_last_primary(trace, timeline, stranded):
    keys = {
        "sync": SYNC,
        **trace,
        "members/b": json.dumps({"timeline": 1}),
        "members/c": json.dumps({"timeline": timeline}),
    }
    has_data = {"b": True, "c": True}
    assert FILTERS["postgresql_stranded_standbys"](listing(keys), has_data, 3) == stranded


@pytest.mark.parametrize(
    ("taken", "configured", "port"),
    [(["22"], None, 5000), (["5000", "5001"], None, 5002), ([], 5001, 5001)],
)
def test_a_host_takes_the_first_free_port_and_keeps_it(taken, configured, port):
    host = {"other_listeners": dict.fromkeys(taken, "registry"), "configured_port": configured}
    assert FILTERS["postgresql_default_port"](host) == port
