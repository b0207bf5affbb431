"""Whole imports of a file."""

import fcntl
import gzip
from dataclasses import replace

import pytest

from keel_postgresql.host import MB, Failure
from keel_postgresql.imports import cli
from tests.database.fakes.imports.programs import archive, recorded
from tests.database.fakes.imports.server import Database, Role
from tests.database.imports.import_kit import SHOP, UNFINISHED

SQL = recorded("shop.sql")


def test_an_archive_arrives_with_its_name_settings_and_users(primary):
    assert primary.run(*primary.dump()).splitlines() == [
        "Reading the dump.",
        "New users: app, legacy, readers.",
        "Warning: these users have no password or only an md5 hash, so the default rules "
        "refuse them: legacy. Hint: add them to postgresql_users.",
        "Loading 4 rows.",
        "Collecting the planner's statistics.",
        "Comparing the row counts.",
        "Waiting until a standby has the database.",
        "Imported shop, with 3 tables and 4 rows. Every table has as many rows as in the dump.",
    ]
    assert primary.shop.tables == SHOP
    assert primary.shop.settings == {("", "work_mem"): "7MB", ("legacy", "work_mem"): "9MB"}
    assert primary.cluster.roles["app"].groups == {"readers"}
    assert primary.cluster.roles["app"].password.startswith("SCRAM-SHA-256$")


def test_another_name_leaves_the_database_with_the_old_name_alone(primary):
    primary.cluster.databases["shop"] = Database()
    primary.run(*primary.dump(), "--into", 'new "shop"')
    assert primary.shop == Database()
    assert primary.cluster.databases['new "shop"'].tables == SHOP


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_plain_sql_arrives(primary, pack):
    primary.run(*primary.plain(pack(SQL.encode())))
    assert primary.shop.tables == SHOP


def test_existing_users_keep_their_passwords_and_no_hash_is_logged(primary):
    primary.cluster.roles["app"] = Role(True, "SCRAM kept")
    assert "exist, and stay as they are: app." in primary.run(*primary.dump())
    assert primary.cluster.roles["app"] == Role(True, "SCRAM kept", {"readers"})
    assert primary.cluster.roles["postgres"].password == "SCRAM own"
    assert not [line for line in primary.cluster.logged if "PASSWORD" in line]


def test_a_missing_owner_gets_a_hint(primary):
    assert "give --users" in primary.fail(primary.file(archive()))


BAD_FILES = {
    "half an archive": (archive()[:900], "the dump is incomplete"),
    "half of the sql": (SQL[: SQL.index("one\n")], "The file is incomplete"),
    "empty": ("", "The file is incomplete"),
    "packed archive": (gzip.compress(archive(), mtime=0), "gunzip"),
    "with --create": (recorded("shop-definition.sql"), "could overwrite"),
    "from pg_dumpall": (recorded("users.sql") + SQL, "could overwrite"),
}


@pytest.mark.parametrize(("content", "text"), BAD_FILES.values(), ids=BAD_FILES)
def test_a_bad_file_is_refused_before_any_of_it_runs(primary, content, text):
    users = primary.file(recorded("users.sql"), "users")
    assert text in primary.fail(*primary.plain(content), "--users", users)
    assert list(primary.cluster.roles) == ["postgres"]
    assert not [call for call in primary.host.calls if call.option("dbname")]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("", "add `--into NAME`"),
        ("books", "never overwrites"),
        ("template1", "reserved"),
        (UNFINISHED, "reserved"),
        ("ö" * 32, "too long"),
    ],
)
def test_a_name_must_be_free(primary, name, text):
    error = primary.fail(primary.file(SQL), "--into", name)
    assert text in error
    assert "dropdb" not in error


def test_only_a_database_without_tables_is_offered_for_dropping(primary):
    primary.cluster.databases["shop"] = Database()
    assert "`runuser -u postgres -- dropdb -- shop`" in primary.fail(*primary.dump())


def test_a_name_that_is_taken_during_the_load_is_not_overwritten(primary):
    primary.after_load = lambda _: primary.cluster.databases.update(shop=Database())
    with pytest.raises(Failure, match="already exists"):
        primary.run(*primary.dump())
    assert primary.shop == Database()
    assert UNFINISHED not in primary.cluster.databases


def test_only_root_imports_and_only_on_a_primary_that_can_commit(primary):
    primary.host.user = "nobody"
    with pytest.raises(Failure, match="must run as root"):
        cli.main(primary.host, primary.dump())
    primary.cluster.can_commit = False
    assert "No standby can confirm" in primary.fail(*primary.dump())
    primary.cluster.is_standby = True
    assert "not the primary" in primary.fail(*primary.dump())


@pytest.mark.parametrize("is_archive", [True, False])
def test_an_error_of_the_load_publishes_nothing(primary, is_archive):
    primary.load_error = 'ERROR:  extension "vector" is not available\n'
    arguments = primary.dump() if is_archive else primary.plain(SQL)
    assert "add the extension's package" in primary.fail(*arguments)


def test_a_long_load_shows_its_progress_and_stops_before_the_disk_is_full(primary):
    def write():
        host.space = replace(host.space, free=host.space.free - 100 * MB)

    host = primary.host
    host.clock.on_sleep.append(write)
    primary.load_seconds = 3600
    assert "has 500 MB free" in primary.fail(*primary.dump())
    assert "  8 MB" in host.said


def test_an_interrupted_import_drops_its_database(primary):
    def interrupt(database):
        database.has_clients = True
        raise KeyboardInterrupt

    primary.after_load = interrupt
    with pytest.raises(KeyboardInterrupt):
        primary.run(*primary.dump())
    assert list(primary.cluster.databases) == ["postgres", "books"]


def test_the_next_import_clears_away_what_a_killed_one_has_left(primary):
    primary.cluster.databases[UNFINISHED] = Database({"public.half": 1}, is_template=True)
    (primary.host.layout.home / "keel-import/old").mkdir(parents=True)
    primary.run(*primary.dump())
    assert primary.shop.tables == SHOP


def test_a_second_import_leaves_the_running_one_alone(primary):
    primary.cluster.databases[UNFINISHED] = Database()
    with (primary.host.layout.home / ".keel-import.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "Another import is running" in primary.fail(*primary.dump())


def test_a_monitor_does_not_prevent_the_rename(primary):
    primary.after_load = lambda database: setattr(database, "has_clients", True)
    primary.run(*primary.dump())
    assert primary.shop.tables == SHOP


def test_the_rename_waits_for_a_standby(primary):
    primary.run(*primary.dump())
    assert primary.cluster.confirmed == {"shop"}


def test_the_results_of_a_plain_dump_s_queries_are_not_kept_in_memory(primary):
    primary.run(*primary.plain(recorded("shop.sql")))
    (load,) = (call for call in primary.host.calls if call.argv[0] == "psql" and call.stdin)
    assert load.option("output") == "/dev/null"
