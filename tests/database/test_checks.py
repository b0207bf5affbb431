"""The checks call no healthy workload broken, and no broken one healthy."""

import shutil

import pytest

from keel_postgresql.health import cluster as cluster_health, server
from keel_postgresql.host import SqlError
from keel_postgresql.plugin import CRITICAL, OK, WARNING
from tests.database.fakes.cluster import Cluster
from tests.database.fakes.host import FakeHost


def check_commits(tmp_path, *, waits=0, receives=False, standbys="ANY 1 (*)", free=50, levels=()):
    """One commit waits for `waits` seconds, and another one always has just begun to wait."""
    host = FakeHost(tmp_path)

    def query(statement):
        now = host.monotonic()
        answers = {
            "current_setting('synchronous_commit')": [(standbys, "on")],
            "flush_lsn": [("b", now if receives else 0)],
            "SyncRep": [(2, now), *([(1, "an hour ago")] if now < waits else [])],
            "max_connections": [(free,)],
            "pg_db_role_setting": [("app", level) for level in levels],
        }
        return next(rows for word, rows in answers.items() if word in statement)

    host.server = lambda _: query
    return server.main(host, ["commits", "5000"]), host.said[0]


@pytest.mark.parametrize(
    ("situation", "state", "text"),
    [
        ({}, OK, "can complete"),
        ({"waits": 3}, OK, "can complete"),
        ({"waits": 60, "receives": True}, WARNING, "still receives earlier log"),
        ({"waits": 60}, CRITICAL, "has waited over 10 s"),
        ({"standbys": ""}, CRITICAL, "need no standby"),
        ({"free": 0}, CRITICAL, "All connections"),
        ({"levels": ["remote_apply"]}, OK, "can complete"),
        ({"levels": ["off"]}, WARNING, "alter database app reset synchronous_commit"),
    ],
)
def test_the_check_of_commits(tmp_path, situation, state, text):
    found, line = check_commits(tmp_path, **situation)
    assert found == state
    assert text in line


def test_a_server_without_a_free_connection_is_no_missing_primary(tmp_path):
    def refuse(_):
        raise SqlError("connection failed: FATAL:  sorry, too many clients already")

    host = FakeHost(tmp_path)
    host.server = refuse
    assert server.main(host, ["commits", "5000"]) == CRITICAL
    assert host.said[0].startswith("All connections are in use")


@pytest.mark.parametrize("user", ["postgres", "replicator"])
def test_a_password_that_sql_has_changed_is_critical(tmp_path, user):
    node = Cluster(tmp_path).nodes[0]
    assert server.main(node.host, ["passwords"]) == OK
    node.passwords[user] = "changed"
    assert server.main(node.host, ["passwords"]) == CRITICAL
    assert f"login as {user}" in node.host.said[-1]


@pytest.mark.parametrize("check", [["passwords"], ["commits", "5000"]])
def test_a_check_logs_in_only_with_scram(tmp_path, check):
    """The scenario postgresql_year has a listener that asks for clear text."""
    host, methods = Cluster(tmp_path).nodes[0].host, []

    def listener(address):
        methods.append(address.get("require_auth"))
        raise SqlError("server requested a cleartext password")

    host.server = listener
    assert server.main(host, check) != OK
    assert methods == ["scram-sha-256"]


@pytest.mark.parametrize("check", ["primary", "standbys"])
def test_every_host_names_the_disk_of_a_full_primary(tmp_path, check):
    primary, standby, _ = Cluster(tmp_path).nodes
    assert cluster_health.main(primary.host, [check, *"abc"]) == OK
    primary.set_free(0)
    primary.state = "unknown"
    for node, text in ((primary, "This host's disk is full"), (standby, "as with a full disk")):
        assert cluster_health.main(node.host, [check, *"abc"]) == CRITICAL
        assert text in node.host.said[-1]


def test_a_missing_directory_is_not_called_full(tmp_path):
    host = Cluster(tmp_path).nodes[0].host
    shutil.rmtree(host.layout.data)
    assert server.main(host, ["disk"]) == CRITICAL
    assert "does not exist. Hint: mount its disk" in host.said[-1]


@pytest.mark.parametrize("text", ["", "null", "{}", "\0\0"])
def test_a_damaged_configuration_is_named(tmp_path, text):
    host = Cluster(tmp_path).nodes[0].host
    host.layout.config.write_text(text)
    assert server.main(host, ["passwords"]) != OK
    assert host.said[-1].endswith("is empty or damaged. Hint: run the playbook `postgresql`.")
