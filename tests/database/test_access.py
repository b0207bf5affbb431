"""The warnings about access rules that match no client."""

import pytest

from tests.database.filters_kit import filters

WARNINGS = filters("postgresql_access")["postgresql_access_warnings"]
STATUS = {
    "self": {"name": "a", "address": "fd00:1::a"},
    "members": [{"name": "b", "address": "fd00:1::b"}],
}


def warnings(rule):
    return list(WARNINGS(["local all all peer", rule], STATUS))


@pytest.mark.parametrize(
    "address",
    [
        *("all", "samenet", "b.keel", '"B.keel"', ".keel", "::/0", "fd00:1::5/64"),
        *("fd00:1::b/128", "fd00:1:: ffff:ffff::"),
    ],
)
def test_a_rule_that_matches_a_member_has_no_warning(address):
    assert warnings(f'host "my shop", app app {address} scram-sha-256 # 10.0.0.0/8') == []


@pytest.mark.parametrize(
    ("address", "better"),
    [
        *((one, "all") for one in ("0.0.0.0/0", "127.0.0.1/32", "172.17.0.0 255.255.0.0")),
        *((one, "all") for one in ("::1/128", "2001:db8::/32", "fd00:1::dead/128")),
        *((one, "all") for one in ("localhost", "samehost", "gone.keel", ".example.org")),
        *((one, "b.keel") for one in ("b", "b.ipv4.keel", "b.example.org")),
    ],
)
def test_a_warning_has_the_rule_that_works(address, better):
    warning, hint = warnings(f"host app app {address} scram-sha-256")
    assert warning.startswith(f"Warning: access rule 2 has the address {address.split()[0]}")
    rule = hint.split("`")[1]
    assert rule == f"host app app {better} scram-sha-256"
    assert warnings(rule) == []


def test_a_rule_that_rejects_nobody_has_a_warning_too():
    assert "`host all guest all reject`" in warnings("host all guest 0.0.0.0/0 reject")[1]


def test_a_warning_omits_the_options():
    assert "hunter2" not in str(warnings("host all all 10.0.0.0/8 ldap ldapbindpasswd=hunter2"))
