"""The judgment behind the database's checks, and behind the playbooks that take a host away."""

import socket

import pytest

from keel_postgresql import patroni
from keel_postgresql.health import cluster as health
from keel_postgresql.system import System

POSITION = 5000 * health.MB
BROKEN = {"state": "start failed", "role": "replica"}


def primary(*standbys, state="streaming", sync_state="quorum"):
    rows = [{"application_name": one, "state": state, "sync_state": sync_state} for one in standbys]
    status = {"state": "running", "role": "primary", "xlog": {"location": POSITION}}
    return status | ({"replication": rows} if rows else {})


def standby(*, lag=0, paused=False, **more):
    xlog = {"replayed_location": POSITION - lag, "paused": paused, **more}
    return {"state": "running", "role": "replica", "replication_state": "streaming", "xlog": xlog}


WHOLE = {"a": primary("b", "c"), "b": standby(), "c": standby()}
QUORUM = ["b", "c"]
SENDING_COPY = primary("b")
SENDING_COPY["replication"] += primary("pg_basebackup", state="backup")["replication"]
FAULTS_OF_C = {
    "does not respond on c": {"c": {}},
    "c does not stream": {"a": primary("b")},
    "reinit --force keel c": {"c": BROKEN},
    "c is catching up": {"a": SENDING_COPY, "c": {"state": "creating replica"}},
    "c needs a copy, but receives none": {"c": {"state": "creating replica"}},
    "c is 2000 MB behind": {"c": standby(lag=2000 * health.MB, received_location=POSITION)},
    "c has paused": {"c": standby(paused=True)},
    "c is 65 MB behind": {"c": standby(lag=65 * health.MB)},
}


@pytest.mark.parametrize("name", WHOLE)
def test_a_whole_database_can_spare_any_host(name):
    assert health.check_standbys(WHOLE) == "2 standbys stream from a"
    assert health.check_works(WHOLE, QUORUM, name) == f"{name} works"
    assert health.check_spare(WHOLE, QUORUM, name) == f"The database can spare {name}"


@pytest.mark.parametrize(("text", "fault"), FAULTS_OF_C.items())
def test_only_the_faulty_standby_can_be_spared(text, fault):
    cluster = WHOLE | fault
    with pytest.raises(health.Problem, match=text):
        health.check_standbys(cluster)
    with pytest.raises(health.Problem, match=text):
        health.check_works(cluster, QUORUM, "c")
    for name in "ab":
        with pytest.raises(health.Problem, match=f"cannot spare {name}"):
            health.check_spare(cluster, QUORUM, name)
    assert health.check_spare(cluster, QUORUM, "c")


@pytest.mark.parametrize(
    ("status", "quorum"), [(WHOLE["a"], ["b"]), (primary("b", "c", sync_state="async"), QUORUM)]
)
def test_a_standby_outside_the_quorum_does_not_count(status, quorum):
    with pytest.raises(health.Problem, match="cannot spare b"):
        health.check_spare(WHOLE | {"a": status}, quorum, "b")


def test_four_hosts_can_spare_one_beside_a_dead_one():
    assert health.check_spare(WHOLE | {"d": {}}, QUORUM, "a")


def test_a_host_that_patroni_has_forgotten_does_not_work():
    with pytest.raises(health.Problem, match="does not respond on d"):
        health.check_works(WHOLE, QUORUM, "d")


@pytest.mark.parametrize(
    ("fault", "state", "text"),
    [
        ({"a": {}}, health.CRITICAL, "silent on a"),
        ({"a": standby()}, health.CRITICAL, "There is no primary"),
        ({"a": {"role": "primary", "state": "stopped"}}, health.CRITICAL, "There is no primary"),
        ({"b": primary()}, health.CRITICAL, "a and b each run as a primary"),
        ({"a": WHOLE["a"] | {"pause": True}}, health.WARNING, "resume"),
    ],
)
def test_no_host_is_spare_without_one_managed_primary(fault, state, text):
    with pytest.raises(health.Problem, match=text) as raised:
        health.check_spare(WHOLE | fault, QUORUM, "c")
    assert raised.value.state == state


def test_one_line_names_every_faulty_standby_and_one_command_covers_the_broken_ones():
    cluster = {"a": primary(), "amsterdam": {}, "frankfurt": BROKEN, "helsinki": BROKEN}
    with pytest.raises(health.Problem) as raised:
        health.check_standbys(cluster)
    shown = str(raised.value)[:300]
    assert "frankfurt, helsinki do not stream; Patroni does not respond on amsterdam" in shown
    assert shown.endswith("reinit --force keel frankfurt helsinki`")


def test_a_primary_that_refuses_connections_is_named():
    cluster = WHOLE | {"a": {"role": "primary", "state": "unknown"}}
    with pytest.raises(health.Problem, match=r"primary a accepts no connection.*postgresql-disk"):
        health.check_primary(cluster)


def test_a_long_report_on_a_standby_is_no_problem():
    reporting = standby(lag=200 * health.MB, received_location=POSITION)
    assert health.check_standbys(WHOLE | {"c": reporting})


def test_a_closed_port_is_a_silent_host():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        assert patroni.document(System(), address, "/patroni") == {}


def test_the_named_primary_takes_over_only_from_another_host():
    assert health.check_successor(WHOLE, QUORUM, "a") == "a is the primary"
    assert health.check_successor(WHOLE, QUORUM, "b") == "b can take over"


@pytest.mark.parametrize("name", QUORUM)
@pytest.mark.parametrize("fault", FAULTS_OF_C.values())
def test_no_host_takes_over_while_a_standby_is_broken(name, fault):
    with pytest.raises(health.Problem):
        health.check_successor(WHOLE | fault, QUORUM, name)
