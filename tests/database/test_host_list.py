"""The guard, the gates and the checks count the same hosts, and that list changes safely."""

import json

import pytest

from keel_postgresql.failover import cli
from keel_postgresql.health import cluster as health
from keel_postgresql.host import Done, Failure
from keel_postgresql.plugin import CRITICAL, OK
from tests.database.fakes.cluster import Cluster


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path, "abcde")
    cluster.nodes[0].run_timer()
    return cluster


def listed(cluster):
    return "".join(sorted(cluster.settings["keel_hosts"]))


def test_a_host_leaves_the_list_only_after_another_standby_has_its_commits(cluster):
    primary, standby, _, _, leaving = cluster.nodes
    cluster.commit(primary, leaving)
    leaving.hangs = True  # Its server still streams.
    with pytest.raises(Failure, match="still waits for e"):
        cli.main(standby.host, ["keep-hosts", *"abc"])
    leaving.power_off()
    standby.receive()
    assert cli.main(standby.host, ["keep-hosts", *"abc"]) == 0
    assert listed(cluster) == "abcd", "d still runs, and can confirm commits"
    primary.run_timer()
    assert listed(cluster) == "abcd"
    leaving.power_on()
    primary.run_timer()
    assert listed(cluster) == "abcde"


def test_no_host_leaves_the_list_without_a_primary(cluster):
    for node in cluster.nodes[:2]:
        node.power_off()
    with pytest.raises(Failure):
        cli.main(cluster.nodes[2].host, ["keep-hosts", *"cde"])
    assert listed(cluster) == "abcde"


def test_a_new_host_counts_from_the_end_of_its_copy(cluster):
    primary, successor, *_, new = cluster.nodes
    del cluster.settings["keel_hosts"]["e"]
    new.lose_data()
    primary.power_off()
    assert cluster.elect(successor)
    cluster.takes_settings = False
    with pytest.raises(Failure, match="cannot be changed"):
        new.finish_copy()
    cluster.takes_settings = True
    new.finish_copy()
    assert listed(cluster) == "abcde"


@pytest.mark.parametrize("away", [0, 1, 2])
def test_the_gates_approve_a_switchover_exactly_if_the_guard_does(cluster, away):
    primary, successor, *others = cluster.nodes
    for node in others[:away]:
        node.power_off()
    members = [
        {"Member": one.name, "Host": one.host.address, "Role": "Quorum Standby"}
        for one in cluster.nodes
        if one.is_on
    ]
    for node, question in ((primary, "spare"), (successor, "successor")):
        node.host.programs["patronictl"] = lambda _: Done(output=json.dumps(members))
        assert (health.main(node.host, [question]) == OK) == (away < 2)
    assert cluster.elect(successor) == (away < 2)


def test_the_check_says_for_which_hosts_a_promotion_waits(cluster):
    for node in cluster.nodes[:2]:
        node.power_off()
    host = cluster.nodes[2].host
    assert health.main(host, ["primary", *"cde"]) == CRITICAL
    assert "a promotion needs the data of 1 more of a, b. Hint" in host.said[-1]
