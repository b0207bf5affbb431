"""The passwords of postgres and replicator, in the database and on the hosts."""

import json

import pytest

from keel_postgresql.host import Failure, Reply, SqlError
from keel_postgresql.setup import passwords
from tests.database.fakes.host import FakeHost
from tests.database.fakes.roles import RoleServer, scram
from tests.database.filters_kit import filters

HASHES = {"postgres": scram("password of postgres"), "replicator": scram("changed with SQL")}
CORRECTED = ["primary", "new password for replicator"]


@pytest.fixture
def host(tmp_path):
    host = FakeHost(tmp_path)
    host.server = RoleServer(dict(HASHES))
    return host


def run(host, *arguments):
    assert passwords.main(host, arguments) == 0
    return host.said


def give_lock(host, name):
    cluster = {"members": [{"name": name, "role": "leader", "state": "running"}]}
    host.api = lambda *_: Reply(status=200, body=json.dumps(cluster))


def test_the_primary_corrects_a_password_without_a_standby_and_without_a_password(host):
    assert run(host, "0") == CORRECTED
    assert [user for user in HASHES if host.server.hashes[user] != HASHES[user]] == ["replicator"]
    assert host.server.address["host"] == str(host.layout.sockets)
    for setting in ("synchronous_commit=local", "log_statement=none"):
        assert setting in host.server.address["options"]


def test_a_user_who_may_not_log_in_is_admitted_again(host):
    host.server = RoleServer({"replicator": scram("password of replicator")})
    host.server.locked_out.add("replicator")
    assert (run(host, "0"), host.server.locked_out) == (CORRECTED, set())


def test_a_dry_run_changes_nothing(host):
    assert run(host, "0", "--dry-run") == CORRECTED
    assert host.server.hashes == HASHES


def test_the_creation_of_a_user_is_left_to_patroni(host):
    del host.server.hashes["replicator"]
    assert run(host, "0") == ["primary"]


def test_a_standby_does_not_wait_if_another_host_leads(host):
    host.server.is_standby = True
    give_lock(host, "b")
    assert (run(host, "60"), host.monotonic()) == ([], 0)


def test_the_host_with_the_lock_waits_for_its_promotion(host):
    host.server.is_standby = True
    give_lock(host, "a")
    host.clock.on_sleep.append(lambda: setattr(host.server, "is_standby", host.monotonic() < 5))
    assert run(host, "60") == CORRECTED


def test_the_wait_ends_without_any_server(tmp_path):
    host = FakeHost(tmp_path)
    assert (run(host, "60"), host.monotonic()) == ([], 60)


def test_a_failed_change_is_reported(host):
    def query(statement, *values):
        if statement.startswith("alter"):
            raise SqlError("could not extend file: No space left on device", "53100")
        return RoleServer(HASHES).query(statement, *values)

    host.server = lambda address: query
    with pytest.raises(Failure, match="No space left"):
        run(host, "0")


@pytest.mark.parametrize(("hosts", "kept"), [("old new new", "new"), ("old new", "old")])
def test_the_playbook_keeps_the_passwords_of_most_hosts(hosts, kept):
    def config(password):
        account = {"password": password}
        accounts = {"superuser": account, "replication": account}
        return {"postgresql": {"authentication": accounts}, "restapi": {"authentication": account}}

    choose = filters("postgresql_passwords")["postgresql_kept_passwords"]
    assert set(choose([config(one) for one in hosts.split()]).values()) == {kept}
    differ = filters("postgresql_passwords")["postgresql_passwords_differ"]
    assert differ([config(one) for one in hosts.split()])
    assert not differ([config(kept), config(kept)])
