"""The playbook offers a promotion exactly if the database cannot get a primary by itself."""

import json
from base64 import b64encode

import pytest

from keel_postgresql.failover import survivors
from tests.database.fakes.host import FakeHost

SYNC = json.dumps({"leader": "a", "sync_standby": "b,c", "quorum": 1})
LAST_C = json.dumps({"leader": "a", "sync_standby": "c"})
PROMOTED = json.dumps({"keel_promotion": {"name": "a", "timeline": 2}})
FIVE = json.dumps({"keel_hosts": dict.fromkeys("abcde", True)})
ONLY_C = {"a": False, "b": False, "c": True}


def listing(keys):
    def encode(text):
        return b64encode(text.encode()).decode()

    pairs = [{"key": encode(f"/service/keel/{key}"), "value": encode(keys[key])} for key in keys]
    return json.dumps({"kvs": pairs})


@pytest.fixture
def host(tmp_path):
    host = FakeHost(tmp_path)
    (host.layout.library / "hosts").write_text("a\nb\nc\n")
    return host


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
            {"sync": SYNC, "config": PROMOTED},
            {"a": True, "b": False, "c": False},
            ["a"],
            id="only the primary survives",
        ),
        pytest.param(
            {"sync": LAST_C}, {"a": False, "c": True}, ["c"], id="a is new, and b is away"
        ),
        pytest.param({"sync": SYNC, "config": PROMOTED}, {"a": True}, ["a"], id="it is alone"),
        pytest.param({"sync": LAST_C}, {"c": True}, ["c"], id="c may be a slow standby"),
        pytest.param(
            {"sync": LAST_C, "leader": "c", "members/c": '{"role": "replica"}'},
            {"c": True},
            ["c"],
            id="c waits in the guard",
        ),
        pytest.param({"sync": '{"leader":"a"}'}, {"b": True, "c": True}, [], id="a was alone"),
        pytest.param({"sync": SYNC}, {"b": True, "c": True}, [], id="both standbys survive"),
        pytest.param({"sync": LAST_C}, ONLY_C, ["c"], id="b died first"),
        pytest.param({"sync": '{"leader":"a","sync_standby":"b"}'}, ONLY_C, ["c"], id="c was away"),
        pytest.param({}, ONLY_C, ["c"], id="etcd has no keys"),
        pytest.param({}, dict.fromkeys("abc", False), [], id="the first run"),
        pytest.param(
            {"config": FIVE},
            dict.fromkeys("cde", True),
            list("cde"),
            id="a and b have left the inventory",
        ),
        pytest.param(
            {"members/a": '{"role": "uninitialized"}'},
            {"c": True},
            ["c"],
            id="an empty host is outside the run",
        ),
    ],
)
def test_a_standby_is_stranded_only_if_it_may_lack_commits(host, keys, has_data, stranded):
    assert survivors.stranded(host, listing(keys), has_data) == stranded


@pytest.mark.parametrize(("timeline", "stranded"), [(1, ["b", "c"]), (2, []), (None, [])])
@pytest.mark.parametrize(
    "trace", [{"history": '[[1, 4096, "no recovery target specified"]]'}, {"config": PROMOTED}]
)
def test_standbys_are_stranded_if_none_has_followed_the_last_primary(
    host, trace, timeline, stranded
):
    keys = {
        "sync": SYNC,
        **trace,
        "members/b": json.dumps({"timeline": 1}),
        "members/c": json.dumps({"timeline": timeline}),
    }
    has_data = {"b": True, "c": True}
    assert survivors.stranded(host, listing(keys), has_data) == stranded


def test_a_host_that_the_guard_does_not_count_leaves_both_standbys_stranded(host):
    both = {"b": True, "c": True}
    assert survivors.stranded(host, listing({}), both, with_old_data=["b"]) == ["b", "c"]
    passed_over = {"config": '{"keel_passed_over": {"b": true}}'}
    assert survivors.stranded(host, listing(passed_over), both) == ["b", "c"]
