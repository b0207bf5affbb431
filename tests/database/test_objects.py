"""The inventory's users and databases."""

import json
import os

import pytest

from keel_postgresql.host import Failure, SqlError
from keel_postgresql.setup import objects
from tests.database.fakes.host import FakeHost, no_server
from tests.database.fakes.roles import RoleServer, scram

USER = 'o\'Neil "%s"; --'
REQUEST = {
    "port": 5000,
    "users": [{"name": USER, "password": "hunter2"}],
    "databases": [{"name": "100% shop", "owner": USER}],
    "dry_run": False,
}


def run(root, server, **changes):
    host = FakeHost(root)
    host.server = server
    host.input = json.dumps(REQUEST | changes)
    assert objects.main(host, []) == 0
    return host.said


def test_what_is_missing_is_created_and_the_server_gets_only_a_hash(tmp_path):
    server = RoleServer()
    assert run(tmp_path, server) == [f"new user {USER}", "new database 100% shop"]
    assert server.owners == {"100% shop": USER}
    assert server.hashes[USER].startswith("SCRAM-SHA-256$")
    assert "log_statement=none" in server.address["options"]
    assert server.address["require_auth"] == "scram-sha-256"


@pytest.mark.parametrize("password", ["hunter2", scram("hunter2")])
def test_what_is_right_stays(tmp_path, password):
    server = RoleServer({USER: scram("hunter2")}, {"100% shop": USER})
    assert run(tmp_path, server, users=[{"name": USER, "password": password}]) == []


def test_a_dry_run_names_the_corrections_and_makes_none(tmp_path):
    server = RoleServer({USER: scram("other")}, {"100% shop": "postgres"})
    lines = [f"new password for {USER}", "new owner for 100% shop"]
    assert run(tmp_path, server, dry_run=True) == lines
    assert run(tmp_path, server) == lines


def test_an_unknown_owner_is_refused_before_any_change(tmp_path):
    server = RoleServer()
    with pytest.raises(Failure, match="add nobody to postgresql_users"):
        run(tmp_path, server, databases=[{"name": "shop", "owner": "nobody"}])
    assert USER not in server.hashes


def denies(address):
    raise SqlError("permission denied for table pg_authid", "42501")


@pytest.mark.parametrize(
    ("server", "status"),
    [(no_server, os.EX_TEMPFAIL), (RoleServer(is_standby=True), os.EX_TEMPFAIL), (denies, 1)],
)
def test_the_status_says_whether_another_attempt_can_help(tmp_path, server, status):
    with pytest.raises(Failure) as caught:
        run(tmp_path, server)
    assert caught.value.status == status


def test_a_host_that_waits_for_its_promotion_is_no_primary_even_without_changes(tmp_path):
    with pytest.raises(objects.Unavailable, match="standby"):
        run(tmp_path, RoleServer(is_standby=True), users=[], databases=[])
