"""The readers of a dump and of the users' file."""

import io
import random

import pytest

from keel_postgresql.host import MB, Failure
from keel_postgresql.imports import dump, users
from keel_postgresql.sql import identifier
from tests.database.fakes.imports.programs import recorded

USERS = recorded("users.sql")
PIECES = ("a", "Ö", " ", ".", ";", "'", '"', "--", "\\", "%s", " TO ", " DATABASE ", "FROM stdin;")
ROWS = (
    *(b"", b"1\t\\N", b"\\\\.", b"COPY public.other (id) FROM stdin;", b"DROP DATABASE shop;"),
    *(b"-- PostgreSQL database dump complete", b"SET client_encoding = 'SJIS';", b"\xff"),
)
"""Rows that look like something else."""


def draw_text(dice):
    return "".join(dice.choices(PIECES, k=dice.randint(1, 6)))


def scan(text):
    return dump.scan(dump.beginnings(io.BytesIO(text)))


def test_rows_are_counted_whatever_they_and_the_names_contain():
    dice = random.Random(1)
    for _ in range(300):
        newline = dice.choice([b"\n", b"\r\n"])
        lines, expected = [], {}
        for _ in range(dice.randint(1, 4)):
            table = f"{identifier(draw_text(dice))}.{identifier(draw_text(dice))}".encode()
            rows = dice.choices(ROWS, k=dice.randint(0, 5))
            lines += [b"COPY " + table + b" (id) FROM stdin;", *rows, b"\\.", b""]
            expected[table] = expected.get(table, 0) + len(rows)
        assert scan(newline.join(lines)) == dump.Contents(rows=expected), lines


def test_a_row_of_several_megabytes_counts_once():
    row = b"x" * (2 * MB) + b"\\.\n"
    assert scan(b"COPY public.t (a) FROM stdin;\n" + row + b"1\n\\.\n").rows == {b"public.t": 2}


def test_no_beginning_of_a_dump_is_complete():
    text = recorded("shop.sql").encode()
    end = text.index(dump.LAST_LINE) + len(dump.LAST_LINE)
    assert not any(scan(text[:length]).is_complete for length in range(end))
    assert scan(text).is_complete


def test_the_encoding_is_that_of_the_dump():
    assert scan(b"SET client_encoding = 'LATIN1';\n").encoding == "LATIN1"


@pytest.mark.parametrize("line", [b"\\connect app\n", b"\\c app\n", b"DROP DATABASE app;\n"])
def test_a_line_about_another_database_is_noticed(line):
    assert scan(line).names_databases


def test_a_definition_names_only_the_new_database():
    dice = random.Random(2)
    script = recorded("shop-definition.sql")
    for name in (draw_text(dice) for _ in range(200)):
        old = script.replace("DATABASE shop ", f"DATABASE {identifier(name)} ")
        found, renamed = dump.definition_of(old.encode(), "new")
        statements = [line for line in renamed.splitlines() if not line.startswith("--")]
        assert found == name
        assert sum('DATABASE "new" ' in line for line in statements) == 6, name
        assert sum("DATABASE" in line for line in statements) == 6, name
        assert "\\connect" not in renamed


@pytest.mark.parametrize("statement", ["CREATE", "ALTER"])
def test_a_definition_may_quote_the_name_in_only_some_statements(statement):
    """The other statements would change an existing database with the old name."""
    script = recorded("shop-definition.sql")
    quoted = script.replace(f"{statement} DATABASE shop ", f'{statement} DATABASE "shop" ')
    assert dump.definition_of(quoted.encode(), "new") == dump.definition_of(script.encode(), "new")


def test_a_script_without_a_database_is_refused():
    with pytest.raises(Failure, match="no definition"):
        dump.definition_of(recorded("shop.sql").encode(), "new")


def test_statements_are_split_whatever_their_names_and_texts_contain():
    dice = random.Random(3)
    for _ in range(300):
        names = {draw_text(dice) for _ in range(3)}
        statements = []
        for name in sorted(names):
            comment = f"{draw_text(dice)}\n{draw_text(dice)}".replace("'", "''")
            statements.append(f"CREATE ROLE {identifier(name)}")
            statements.append(f"COMMENT ON ROLE {identifier(name)} IS '{comment}'")
        script = "".join(f"-- it's; a comment\n{one};\n" for one in statements)
        script += "\\unrestrict key\n-- PostgreSQL database cluster dump complete\n"
        assert users.names(script) == names
        assert list(users.statements_for(script, names)) == statements


def test_only_statements_about_new_users_are_chosen():
    script = USERS + "GRANT readers TO postgres;\nGRANT app TO legacy;\nDROP ROLE readers;\n"
    assert [one.split(" WITH NO")[0] for one in users.statements_for(script, {"readers"})] == [
        "CREATE ROLE readers",
        "ALTER ROLE readers",
        "COMMENT ON ROLE readers IS 'two;\n-- lines'",
        "GRANT readers TO app WITH INHERIT TRUE",
    ]


@pytest.mark.parametrize("script", [USERS[:-100], USERS + "\n\\connect app\n"], ids=["cut", "all"])
def test_a_file_must_have_all_users_and_nothing_else(script):
    with pytest.raises(Failure, match="pg_dumpall --roles-only"):
        users.names(script)
