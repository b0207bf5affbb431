"""The comparison after the load, which decides whether the database is published."""

import re

import pytest

from tests.database.fakes.imports.programs import archive, recorded
from tests.database.imports.import_kit import ADDRESS

SQL = recorded("shop.sql")


@pytest.mark.parametrize("rows", [0, 2, 4])
def test_a_table_must_have_the_rows_of_the_dump(primary, rows):
    primary.after_load = lambda database: database.tables.update({"public.orders": rows})
    assert f"public.orders: {rows} rows here, 3 in the dump" in primary.fail(*primary.dump())


@pytest.mark.parametrize("rows", [2, 4])
def test_a_table_must_have_the_rows_of_the_server(primary, rows):
    primary.other.databases["shop"].tables["public.orders"] = rows
    error = primary.fail(ADDRESS)
    assert f"public.orders: 3 rows here, {rows} on the other server" in error
    assert "stop the applications" in error


@pytest.mark.parametrize("rows", [0, 5])
def test_a_table_of_the_server_must_not_be_missing(primary, rows):
    primary.other.databases["shop"].tables["public.later"] = rows
    assert f"public.later: no rows here, {rows} on the other server" in primary.fail(ADDRESS)


@pytest.mark.parametrize(("table", "rows"), [("public.orders", 3), ("public.returns", 0)])
def test_a_table_of_the_dump_must_not_be_missing(primary, table, rows):
    primary.after_load = lambda database: database.tables.pop(table)
    assert f"{table}: no rows here, {rows} in the dump" in primary.fail(*primary.dump())


def test_a_name_that_only_the_newer_server_quotes_is_the_same_table(primary):
    primary.other.version = 13
    primary.other_dump = archive(recorded("version-13.sql"))
    primary.other.databases["shop"].tables = {"public.json": 1, "public.system_user": 1}
    assert '"system_user": 0 rows here, 1 on the other server' in primary.fail(ADDRESS)
    primary.other.databases["shop"].tables["public.system_user"] = 0
    assert "2 tables and 1 row. Every table" in primary.run(ADDRESS)


def test_each_of_many_tables_is_compared_with_itself(primary):
    tables = {f"public.t{number}": number % 7 for number in range(201)}
    parts = [
        f"CREATE TABLE {name} (id integer);\nCOPY {name} (id) FROM stdin;\n"
        + "1\n" * rows
        + "\\.\n"
        for name, rows in tables.items()
    ]
    primary.other_dump = archive(SQL + "".join(parts))
    primary.other.databases["shop"].tables |= tables
    assert "204 tables and 602 rows. Every table" in primary.run(ADDRESS)


def test_the_table_of_an_extension_may_have_more_rows_than_the_dump(primary):
    def fill(database):
        database.of_extensions.add("public.orders")
        database.tables["public.orders"] += 8500

    primary.after_load = fill
    assert "2 tables and 1 row. Every table" in primary.run(*primary.dump())


def test_a_table_without_copy_is_named_as_not_compared(primary):
    inserts = SQL.replace(
        "COPY public.returns (id) FROM stdin;\n\\.", "INSERT INTO public.returns VALUES (1);"
    )
    output = primary.run(*primary.plain(inserts))
    assert output.endswith("not compared, because the dump has no COPY for them: public.returns.")


def test_a_dump_that_names_no_schemas_is_imported_but_not_compared(primary):
    """pg_dump wrote such dumps before version 10.3."""
    output = primary.run(*primary.plain(re.sub(r"public\.", "", SQL)))
    assert "Warning: 3 of the tables were not compared" in output
