"""The checks of machines and links before a cluster is formed, with one row for each limit."""

from ipaddress import IPv6Address

import pytest

from keel.mesh.etcd_form.preflight import Examined, Fitness, checks
from keel.mesh.etcdmsg.form_messages import Link, Measure, Measured
from keel.ports.local_etcd import ForeignEtcd
from keel.values.record_types import replace
from keel.values.types import Capability, Mode

A, B = IPv6Address("fd00::a"), IPv6Address("fd00::b")
GOOD = Measured(
    mode=Mode.CLOUD_ADVANCED,
    capability=Capability.ETCD,
    keel="0.1.0",
    etcd="3.5.16",
    free_bytes=1 << 30,
    mtu=1280,
    foreign=ForeignEtcd.NONE,
    sync_seconds=0.1,
)
LINK = Link(peer=B, tried=8, answered=8, held_up=2, seconds=0.5)


def alone(measured=GOOD, **changes):
    base = Examined(name="a", address=A, measured=measured)
    return replace(base, **changes)  # type: ignore[arg-type]  # names are checked at run time


def pair(link):
    return alone(replace(GOOD, links=(link,))), Examined(name="b", address=B, measured=GOOD)


def verdicts(members):
    return {(check.what, check.where): (check.value, check.verdict) for check in checks(members)}


def test_values_exactly_at_the_limits_pass():
    results = checks(pair(LINK))
    assert Fitness.NO_GO not in {check.verdict for check in results}
    assert {check.verdict for check in results} == {Fitness.GO}
    assert all(check.remedy == "" for check in results)
    assert verdicts(pair(LINK)) == {
        ("clock", "a"): ("this node", Fitness.GO),
        ("mtu", "a"): ("1280", Fitness.GO),
        ("disk-free", "a"): ("1024 MiB", Fitness.GO),
        ("disk-sync", "a"): ("100.0 ms", Fitness.GO),
        ("etcd-version", "a"): ("3.5.16", Fitness.GO),
        ("foreign-etcd", "a"): ("none", Fitness.GO),
        ("clock", "b"): ("this node", Fitness.GO),
        ("mtu", "b"): ("1280", Fitness.GO),
        ("disk-free", "b"): ("1024 MiB", Fitness.GO),
        ("disk-sync", "b"): ("100.0 ms", Fitness.GO),
        ("etcd-version", "b"): ("3.5.16", Fitness.GO),
        ("foreign-etcd", "b"): ("none", Fitness.GO),
        ("keel-version", "a"): ("0.1.0", Fitness.GO),
        ("keel-version", "b"): ("0.1.0", Fitness.GO),
        ("round-trip", "a -> b"): ("500 ms", Fitness.GO),
        ("loss", "a -> b"): ("2 of 8 held up", Fitness.GO),
    }


BAD = {
    "no answer to a large message": ((alone(None, why="no answer"),), "answer", "no answer"),
    "clock ahead": ((alone(ahead_seconds=60.0),), "clock", "+60 s"),
    "small packets": ((alone(replace(GOOD, mtu=1279)),), "mtu", "1279"),
    "full disk": ((alone(replace(GOOD, free_bytes=(1 << 30) - 1)),), "disk-free", "1023 MiB"),
    "slow disk": ((alone(replace(GOOD, sync_seconds=0.1001)),), "disk-sync", "100.1 ms"),
    "no etcd": ((alone(replace(GOOD, etcd=None)),), "etcd-version", "<none>"),
    "older etcd of the series": ((alone(replace(GOOD, etcd="3.5.15")),), "etcd-version", "3.5.15"),
    "unsupported etcd": ((alone(replace(GOOD, etcd="3.7.1")),), "etcd-version", "3.7.1"),
    "a stray etcd": ((alone(replace(GOOD, foreign=ForeignEtcd.STRAY)),), "foreign-etcd", "stray"),
    "foreign data": ((alone(replace(GOOD, foreign=ForeignEtcd.DATA)),), "foreign-etcd", "data"),
    "another etcd runs": (
        (alone(replace(GOOD, foreign=ForeignEtcd.RUNNING)),),
        "foreign-etcd",
        "running",
    ),
    "an older keel": (
        (alone(), alone(replace(GOOD, keel="0.0.9"), name="b", address=B)),
        "keel-version",
        "0.0.9",
    ),
    "a long path": (pair(replace(LINK, seconds=0.501)), "round-trip", "501 ms"),
    "a lossy path": (pair(replace(LINK, held_up=3)), "loss", "3 of 8 held up"),
    "no path": (
        pair(replace(LINK, answered=0, held_up=0, seconds=None)),
        "round-trip",
        "no answer",
    ),
}


@pytest.mark.parametrize("row", BAD)
def test_a_value_beyond_a_limit_fails_one_check_with_a_remedy(row):
    members, what, value = BAD[row]
    results = checks(members)
    (bad,) = [check for check in results if check.verdict is Fitness.NO_GO]
    assert (bad.what, bad.value) == (what, value)
    assert bad.remedy
    assert Fitness.NO_GO in {check.verdict for check in results}


def test_versions_are_compared_numerically():
    members = (
        alone(replace(GOOD, keel="0.9.0")),
        alone(replace(GOOD, keel="0.10.0"), name="b", address=B),
    )
    assert verdicts(members)["keel-version", "a"][1] is Fitness.NO_GO
    assert verdicts(members)["keel-version", "b"][1] is Fitness.GO


def test_a_disk_that_cannot_be_measured_does_not_fail_the_check():
    members = (alone(replace(GOOD, sync_seconds=None)),)
    assert verdicts(members)["disk-sync", "a"] == ("<unknown>", Fitness.UNKNOWN)
    assert Fitness.NO_GO not in {check.verdict for check in checks(members)}


def test_a_link_to_a_member_that_was_not_examined_is_left_out():
    members = (alone(replace(GOOD, links=(LINK,))),)
    assert not [check for check in checks(members) if check.what == "round-trip"]


def test_an_oversized_measurement_request_is_rejected():
    with pytest.raises(ValueError, match="too much"):
        Measure(peers=(A,) * 33)
    with pytest.raises(ValueError, match="too much"):
        Measure(peers=(), padding=bytes(4097))


@pytest.mark.parametrize(
    ("own", "other", "remedies"),
    [
        ("3.6.14", "3.6.1", []),
        ("3.6.14", "3.5.16", ["install etcd-server 3.6.0 or a later 3.6 version on b"]),
        ("3.5.16", "3.6.14", ["install etcd-server 3.5.16 or a later 3.5 version on b"]),
        ("3.7.1", "3.5.30", ["install etcd-server 3.5.16 or a later 3.5 version on a"]),
    ],
)
def test_all_members_need_this_nodes_series_of_etcd_if_that_is_supported(own, other, remedies):
    a = alone(replace(GOOD, etcd=own))
    b = alone(replace(GOOD, etcd=other), name="b", address=B)
    assert [check.remedy for check in checks((a, b)) if check.remedy] == remedies
