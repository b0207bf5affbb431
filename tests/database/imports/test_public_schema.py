"""What all users may do in the schema public after an import."""

import pytest

from tests.database.fakes.imports.programs import recorded

OLD = recorded("version-13.sql")
NEW = recorded("shop.sql")
CREATE = "CREATE SCHEMA public;\n"
REVOKE = "REVOKE ALL ON SCHEMA public FROM PUBLIC;\n"
GRANT = "GRANT USAGE ON SCHEMA public TO PUBLIC;\n"
BOTH = {"USAGE", "CREATE"}

# The real programs have written these statements.
DUMPS = {
    "13": (OLD, BOTH),
    "14": (OLD.replace("version 13.", "version 14."), BOTH),
    "15": (OLD.replace("version 13.", "version 15."), {"USAGE"}),
    "13, closed": (OLD + REVOKE + GRANT, {"USAGE"}),
    "13, closed and quoted": (OLD + (REVOKE + GRANT).replace("public", '"public"'), {"USAGE"}),
    "13, without any right": (OLD + REVOKE, set()),
    "13, with a right for one user": (OLD + "GRANT ALL ON SCHEMA public TO app;\n", BOTH),
    "13, --schema public": (CREATE + OLD, BOTH),
    "10, quoted": (CREATE.replace("public", '"public"') + OLD, BOTH),
    "10, closed and --clean": (CREATE + OLD + GRANT, {"USAGE"}),
    "13, closed and dumped by 17": (OLD.replace("dump version 13", "dump version 17"), {"USAGE"}),
    "17": (NEW, {"USAGE"}),
    "17, --schema public": (CREATE + NEW, {"USAGE"}),
}


@pytest.mark.parametrize(("sql", "rights"), DUMPS.values(), ids=DUMPS)
def test_the_rights_are_those_of_the_old_server(primary, sql, rights):
    output = primary.run(*primary.dump(sql))
    assert primary.shop.public_rights == rights
    assert ("All users may create tables" in output) == ("CREATE" in rights)


def test_a_dump_may_drop_the_schema(primary):
    primary.after_load = lambda database: setattr(database, "public_rights", None)
    assert "All users" not in primary.run(*primary.plain(OLD))
