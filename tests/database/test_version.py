"""The choice of PostgreSQL's major version."""

import pytest

from tests.database.filters_kit import filters

CHOOSE = filters("postgresql_version")["postgresql_choose_version"]
STABLE = {"cluster": [], "available": [17], "defaults": [17]}
TESTING = {"cluster": [], "available": [18], "defaults": [18]}
TWO_SOURCES = {"cluster": [], "available": [16, 17, 18], "defaults": [17, 18]}
UPGRADED = {"cluster": [17], "available": [17, 18], "defaults": []}


@pytest.mark.parametrize(
    ("hosts", "wanted", "version"),
    [
        ([STABLE, TWO_SOURCES], "", 17),
        ([TESTING, TESTING], "", 18),
        ([TWO_SOURCES, TESTING], "18", 18),
        ([UPGRADED, STABLE], "", 17),
    ],
)
def test_a_new_cluster_follows_debian_and_an_old_one_keeps_its_version(hosts, wanted, version):
    choice = CHOOSE(
        dict(zip("ab", hosts, strict=True)), wanted, [f"postgresql-{version}-postgis-3"], True
    )
    assert choice == {"version": version, "warning": "", "refusal": ""}


@pytest.mark.parametrize(
    ("hosts", "wanted", "text"),
    [
        ([UPGRADED, TESTING], "", "does not offer postgresql-17 on b."),
        ([STABLE, TESTING], "", "does not offer postgresql-17 on b."),
        ([UPGRADED, UPGRADED], 18, "keel_postgresql_major_version cannot change"),
        ([UPGRADED, {**TESTING, "cluster": [18]}], "", "several versions"),
        ([TESTING, TESTING], "", "write postgresql-18-pgvector"),
        ([STABLE, STABLE], 17.2, "whole number"),
        ([dict.fromkeys(STABLE, ())] * 2, "", "offers no PostgreSQL"),
    ],
)
def test_a_refusal_names_its_cause(hosts, wanted, text):
    choice = CHOOSE(dict(zip("ab", hosts, strict=True)), wanted, ["postgresql-17-pgvector"], True)
    assert text in choice["refusal"]


@pytest.mark.parametrize(
    ("host", "wanted"),
    [(STABLE, 15), (STABLE, "9.6"), (STABLE, "latest"), (STABLE, ["17"]), (UPGRADED, 18)],
)
def test_another_role_s_version_causes_only_a_warning(host, wanted):
    choice = CHOOSE({"a": host}, wanted, [], False)
    assert (choice["version"], choice["refusal"]) == (17, "")
    assert "set keel_postgresql_major_version" in choice["warning"]


def test_a_new_cluster_gets_a_usable_version_of_the_short_name_or_none():
    assert CHOOSE({"a": TWO_SOURCES}, 18, [], False)["version"] == 18
    refusal = CHOOSE({"a": STABLE}, 18, [], False)["refusal"]
    assert "does not offer postgresql-18" in refusal
    assert "set keel_postgresql_major_version" in refusal
