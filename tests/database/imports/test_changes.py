"""A writer that was forgotten on the other server, and that changes no row count."""

import io

import pytest

from keel_postgresql.host import MB, Done
from keel_postgresql.imports import changes
from tests.database.fakes.imports.programs import archive, recorded
from tests.database.imports.import_kit import ADDRESS

SEQUENCE = """--
-- Name: numbers; Type: SEQUENCE SET; Schema: public; Owner: postgres
--

SELECT pg_catalog.setval('public.numbers', 7, true);


"""
END = "--\n-- PostgreSQL database dump complete"
SQL = recorded("shop.sql").replace(END, SEQUENCE + END)
MORE = SQL.replace(END, SEQUENCE.replace("numbers", "more") + END)
WRITES = {
    "an update": (SQL.replace("\none\n", "\ntwo\n"), "table data public.orders"),
    "a new column": (SQL.replace("note text", "note text, day date"), "table public.orders"),
    "nextval": (SQL.replace(", 7,", ", 8,"), "sequence set public.numbers"),
    "a new sequence": (MORE, "sequence set public.more"),
    "a dropped sequence": (recorded("shop.sql"), "sequence set public.numbers"),
}


@pytest.mark.parametrize("write", WRITES)
def test_a_write_during_the_load_fails_the_import(primary, write):
    later, part = WRITES[write]
    primary.other_dump = archive(SQL)
    primary.after_load = lambda _: setattr(primary, "other_dump", archive(later))
    error = primary.fail(ADDRESS)
    assert f"has changed during the import:\n  {part}\nHint: stop the applications" in error


def test_a_change_of_the_database_s_properties_fails_the_import(primary):
    definition = recorded("shop-definition.sql") + "ALTER DATABASE shop SET jit TO 'off';\n"
    primary.after_load = lambda _: setattr(primary, "other_dump", archive(definition=definition))
    assert "has changed during the import" in primary.fail(ADDRESS)


def test_nothing_is_published_without_the_second_dump(primary):
    failure = Done(status=1, errors="pg_dump: error: connection refused")
    primary.after_load = lambda _: primary.host.programs.update(pg_dump=lambda _: failure)
    assert "connection refused" in primary.fail(ADDRESS)


@pytest.mark.parametrize(
    "row",
    [b"\\restrict %b", b"-- Name: %b; Type: TABLE; Schema: -; Owner: x", b"x" * 2 * MB + b"%b"],
    ids=["like a key", "like a heading", "long"],
)
def test_every_byte_of_a_row_counts_for_its_table(row):
    def digests(word):
        return changes.digests_in(io.BytesIO(b"COPY t (a) FROM stdin;\n%b\n\\.\n" % (row % word)))

    assert digests(b"old") != digests(b"new")
    assert digests(b"old").keys() == digests(b"new").keys()
