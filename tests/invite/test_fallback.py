"""The `keel mesh accept` command that a join prints, and which addresses count as private."""

from keel.mesh.invite import fallback
from keel.values.types import Endpoint, InviteId
from tests.cases import cases

INVITE = InviteId("0123456789abcdef" * 2)


def endpoints(*texts):
    return tuple(map(Endpoint.parse, texts))


@cases(
    "own, arguments",
    {
        "both families": (
            endpoints("203.0.113.7:51820", "[2001:db8::7]:51820"),
            "203.0.113.7:51820 '[2001:db8::7]:51820'",
        ),
        "public before private": (endpoints("10.0.0.7:1", "203.0.113.7:1"), "203.0.113.7:1"),
        "only private": (endpoints("10.0.0.7:1"), "10.0.0.7:1"),
        "no address": ((), "ADDRESS:51820"),
        "many": (
            endpoints(*(f"192.0.2.{host}:1" for host in range(1, 9))),
            "192.0.2.1:1 192.0.2.2:1 192.0.2.3:1 192.0.2.4:1",
        ),
    },
)
def test_the_command_names_the_new_node_and_is_safe_for_a_shell(own, arguments):
    assert fallback.accept_command(INVITE, own, 51820) == f"keel mesh accept 01234567 {arguments}"


def test_a_new_node_without_a_public_address_is_told_to_edit_the_command():
    advice = fallback.remedy_for_new_node(INVITE, endpoints("172.31.0.7:51820"), 51820)
    assert "put that address in the command" in advice
    assert max(map(len, advice.splitlines())) <= 80


def test_the_private_ranges_include_carrier_grade_nat_and_unique_local_addresses():
    private = endpoints(
        "10.1.1.1:1", "100.64.0.1:1", "172.16.0.1:1", "192.168.1.1:1", "[fd00::1]:1"
    )
    public = endpoints("100.128.0.1:1", "172.32.0.1:1", "203.0.113.7:1", "[2001:db8::7]:1")
    assert fallback.public((*private, *public)) == public
