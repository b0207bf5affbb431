"""Which ports a host reserves. The scenario postgresql_year shows what the rules do."""

import re

import jinja2

from tests.conventions.docs_kit import REPOSITORY

TEMPLATE = REPOSITORY / "ansible/roles/postgresql/templates/reservation.nft.j2"
OF_CLIENT = {
    "_keel_pg_header": "#",
    "_keel_pg_table": "inet keel-postgresql",
    "_keel_pg_local_port": 5001,
    "_keel_pg_binds": [{"address": "::1"}, {"address": "172.17.0.1"}],
}
OF_SERVER = {
    "_keel_pg_self": {"address": "fd00::a"},
    "_keel_pg_server_addresses": ["fd00::a", "10.77.0.1"],
}


def render(variables):
    template = jinja2.Template(
        TEMPLATE.read_text(), trim_blocks=True, undefined=jinja2.StrictUndefined
    )
    return template.render(variables)


def reserved_for(user, rules):
    return re.findall(rf'(ip6? saddr .*) meta skuid "{user}" accept\n +\1 counter drop', rules)


def test_a_client_reserves_only_its_local_port():
    """Such a host has no user postgres, and nft refuses an unknown user."""
    rules = render(OF_CLIENT)
    assert reserved_for("haproxy", rules) == [
        "ip6 saddr ::1 tcp sport 5001",
        "ip saddr 172.17.0.1 tcp sport 5001",
    ]
    assert '"postgres"' not in rules


def test_a_server_reserves_its_ports_on_both_addresses_of_its_name():
    assert reserved_for("postgres", render(OF_CLIENT | OF_SERVER)) == [
        "ip6 saddr fd00::a tcp sport { 5432, 8008 }",
        "ip saddr 10.77.0.1 tcp sport { 5432, 8008 }",
    ]
