"""The checks of the inventory, and the settings that the role `postgresql` derives from it."""

import re

import pytest

from tests.conventions.docs_kit import REPOSITORY
from tests.database.filters_kit import filters

FILTERS = filters("postgresql_settings")
PREFIX = "fd00:1::/64"
ROLE = {"failsafe_mode": True, "postgresql": {"parameters": {"wal_retrieve_retry_interval": "1s"}}}
USER = {"name": "app", "password": "hunter2"}
VALID = {
    "port": "5000",
    "bridges": {"docker0": "172.17.0.1/16"},
    "parameters": {"fsync": True, "synchronous_commit": "remote_apply", "my.limit": 1.5},
    "access_rules": ["host app app b.keel scram-sha-256"],
    "packages": ["postgresql-17-pgvector", "g++"],
    "primary": "b",
    "hosts": ["a", "b", "c"],
    "users": [USER],
    "databases": [{"name": "a'; b", "owner": "postgres"}],
}


def patch(current, prefix=PREFIX, **parameters):
    return FILTERS["postgresql_settings_patch"](current, ROLE, parameters, prefix)


def test_a_valid_inventory_has_no_mistake():
    assert FILTERS["postgresql_mistakes"](VALID) == []


@pytest.mark.parametrize(
    ("variable", "value", "text"),
    [
        ("port", 80, "from 1024"),
        ("port", "5000 x", "from 1024"),
        ("bridges", ["docker0"], "such as"),
        ("bridges", {"docker0": "172.17.0.0/16"}, "such as"),
        ("bridges", {"docker0": "172.17.0.1"}, "such as"),
        ("bridges", {"docker0": "172.17.0.1/1"}, "such as"),
        ("bridges", {"a b": "172.17.0.1/16"}, "such as"),
        ("parameters", {"FSYNC": False}, "fsync must stay on"),
        ("parameters", {"full_page_writes": "of"}, "must stay on"),
        ("parameters", {"synchronous_commit": "remote_write"}, "must stay on"),
        ("parameters", {"synchronous_standby_names": ""}, "set by Patroni"),
        ("parameters", {"archive_command": "true"}, "set by Patroni"),
        ("parameters", {"work_mem": "1MB\nfsync = off"}, "invalid character"),
        ("parameters", {"work_mem": None}, "one value"),
        ("users", USER, "must be a list"),
        ("users", [{**USER, "superuser": True}], "exactly the fields"),
        ("users", [{**USER, "password": 1234}], "needs quotes"),
        ("users", [{**USER, "password": USER["password"] + "\n"}], "ends in a newline"),
        ("users", [{**USER, "name": "replicator"}], "reserved"),
        ("users", [{**USER, "name": "ä" * 32}], "63 bytes"),
        ("users", [USER, USER], "entry 2 repeats"),
        ("users", [{**USER, "password": "md5" + "0" * 32}], "is an md5 hash"),
        ("packages", "postgis", "must be a list"),
        ("packages", ["patroni-"], "must be a list"),
        ("access_rules", ["local all all peer\ninclude /etc/shadow"], "list of lines"),
        ("access_rules", [{"type": "host"}], "list of lines"),
        ("primary", "d", "one of a, b, c"),
        ("databases", [{"name": "template1", "owner": "app"}], "reserved"),
    ],
)
def test_a_mistake_is_named_without_a_password(variable, value, text):
    (mistake,) = FILTERS["postgresql_mistakes"]({**VALID, variable: value})
    assert text in mistake
    assert USER["password"] not in mistake


def test_a_second_run_changes_nothing():
    assert patch(patch({}, jit=False), jit=False) == {}


def test_only_a_setting_that_has_left_the_inventory_is_reset():
    current = patch({}, jit=False, wal_retrieve_retry_interval="3s")
    current["postgresql"]["parameters"]["work_mem"] = "7MB"
    wanted = {"jit": None, "wal_retrieve_retry_interval": "1s"}
    assert patch(current)["postgresql"] == {"parameters": wanted}


def test_rules_that_were_ignored_come_between_the_required_and_the_general_rules():
    default = patch({})["postgresql"]["pg_hba"]
    own = "host shop all all reject"
    rules = patch({"postgresql": {"pg_hba": [own]}})["postgresql"]["pg_hba"]
    assert rules == [*default[:4], own, *default[4:]]


def test_only_the_required_rules_are_put_back():
    current = patch({})
    required = current["postgresql"]["pg_hba"][:4]
    current["postgresql"]["pg_hba"] = ["host all all all reject"]
    assert patch(current) == {"postgresql": {"pg_hba": [*required, "host all all all reject"]}}


def test_the_rules_follow_the_database_to_a_new_mesh():
    moved = patch(patch({}), "fd00:2::/64")
    assert moved["postgresql"]["pg_hba"] == patch({}, "fd00:2::/64")["postgresql"]["pg_hba"]


@pytest.mark.parametrize(
    ("memory", "buffers", "work"),
    [(970, "256MB", "4MB"), (985, "256MB", "4MB"), (131072, "32768MB", "64MB")],
)
def test_the_sizes_follow_the_host(memory, buffers, work):
    sizes = FILTERS["postgresql_sizes"]({"memory_mb": memory, "disk_mb": 20000})
    assert (sizes["shared_buffers"], sizes["work_mem"]) == (buffers, work)
    assert sizes["max_slot_wal_keep_size"] == "2048MB"


def test_the_inventory_s_rules_replace_the_general_ones_and_outlast_their_variable():
    rules = VALID["access_rules"]
    tightened = FILTERS["postgresql_settings_patch"]({}, ROLE, {}, PREFIX, rules)
    assert tightened["postgresql"]["pg_hba"] == patch({})["postgresql"]["pg_hba"][:4] + rules
    assert patch(tightened) == {}
    only_in_etcd = FILTERS["postgresql_only_in_etcd"]
    assert only_in_etcd(tightened, ROLE, {}, PREFIX, rules) == []
    assert only_in_etcd(tightened, ROLE, {}, PREFIX, []) == ["postgresql.pg_hba"]


def test_a_setting_that_this_run_resets_is_not_named_as_only_in_etcd():
    current = patch({}, jit=False)
    current["postgresql"]["parameters"]["work_mem"] = "7MB"
    named = FILTERS["postgresql_only_in_etcd"](current, ROLE, {}, "fd00:2::/64", [])
    assert named == ["postgresql.parameters.work_mem"]


def test_the_record_of_a_promotion_is_neither_named_nor_changed():
    current = patch({}) | {"keel_promotion": {"name": "c"}}
    assert FILTERS["postgresql_only_in_etcd"](current, ROLE, {}, PREFIX, []) == []
    assert patch(current) == {}


@pytest.mark.parametrize(
    ("wishes", "name"), [(["b", "b"], "b"), (["", ""], ""), ([None, False], "")]
)
def test_the_primary_is_the_host_that_all_hosts_name(wishes, name):
    assert FILTERS["postgresql_choose_primary"](wishes, ["a", "b"]) == {"name": name, "warning": ""}


@pytest.mark.parametrize(
    "wishes", [[True, True], [True, False], ["10.0.0.1"] * 2, [{"port": 5432}] * 2, ["", "b"]]
)
def test_another_role_s_primary_moves_nothing(wishes):
    chosen = FILTERS["postgresql_choose_primary"](wishes, ["a", "b"])
    assert chosen["name"] == ""
    assert "set keel_postgresql_primary" in chosen["warning"]


def test_the_defaults_leave_a_slow_reader_the_time_that_the_manual_promises():
    """The scenario postgresql_settings has such a reader."""
    templates = REPOSITORY / "ansible/roles/postgresql/templates"
    defaults = (templates / "defaults.conf.j2").read_text()
    port = (templates / "port.cfg.j2").read_text()
    seconds = int(re.search(r"tcp_user_timeout = (\d+)s", defaults)[1])
    # The kernel doubles HAProxy's buffer. The two receivers' buffers begin with 128 kB each.
    buffered = 2 * int(re.search(r"tune.sndbuf.client (\d+)", port)[1]) + 2 * 128 * 1024
    assert buffered / seconds < 10_000
