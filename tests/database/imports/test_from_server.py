"""Whole imports from another server."""

from dataclasses import replace

import pytest

from keel_postgresql.host import MB
from tests.database.imports.import_kit import ADDRESS, SHOP


def test_the_database_and_its_users_arrive_and_the_server_is_only_read(primary):
    output = primary.run(ADDRESS)
    assert "4 rows. Every table has as many rows as on the other server." in output
    assert output.endswith("A second dump has found no change there.")
    assert primary.shop.tables == SHOP
    assert set(primary.cluster.roles) == {"postgres", "app", "legacy", "readers"}
    assert {statement.split()[0] for statement in primary.other.statements} == {"set", "select"}


def test_the_password_is_in_no_argument_and_stays_in_no_file(primary):
    primary.other.password = r"se:c\ret"
    primary.host.input = "wrong\n"
    assert "does not accept the user or the password" in primary.fail(ADDRESS)
    primary.host.input = f"{primary.other.password}\n"
    primary.run(ADDRESS)
    for call in primary.host.calls:
        assert "se:c" not in f"{call.argv} {call.environment}"
    assert not list(primary.host.layout.home.rglob("password"))


@pytest.mark.parametrize(
    ("address", "text"),
    [
        ("postgresql://postgres:secret@old.example/shop", "every user of this host can see"),
        ("postgresql://postgres@old.example", "names no database"),
        ("postgresql://postgres@old.example/other", 'database "other" does not exist'),
    ],
)
def test_a_bad_address_is_refused(primary, address, text):
    error = primary.fail(address)
    assert text in error
    assert "secret" not in error


@pytest.mark.parametrize("option", ["sslmode=require", "require_auth=password"])
def test_a_password_in_clear_text_needs_tls_or_consent(primary, option):
    primary.other.wants_clear_text = True
    address = "host=old.example user=postgres dbname=shop"
    assert option in primary.fail(address)
    primary.run(f"{address} {option}")
    assert primary.shop.tables == SHOP


def test_a_server_that_hides_its_hashes_gives_users_without_passwords(primary):
    primary.other.shows_hashes = False
    assert "refuse them: app, legacy." in primary.run(ADDRESS)


def test_a_taken_name_is_refused_before_the_dump(primary):
    assert "never overwrites" in primary.fail(ADDRESS, "--into", "books")
    assert not primary.host.calls


def test_a_database_that_cannot_fit_is_refused_before_the_dump(primary):
    primary.other.databases["shop"].size = 1000 * MB
    primary.host.space = replace(primary.host.space, free=1500 * MB)
    assert "needs at least 1512 MB" in primary.fail(ADDRESS)
    assert "pg_dump" not in [call.argv[0] for call in primary.host.calls]
