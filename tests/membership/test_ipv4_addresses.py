"""The hash that gives a member its IPv4 address."""

from ipaddress import IPv4Network

from keel.mesh.membership.ipv4_addresses import address_of

MESH, RANGE = "ab" * 16, IPv4Network("10.77.0.0/16")


def test_the_hash_never_changes_because_all_releases_must_agree():
    assert str(address_of(MESH, RANGE, "b")) == "10.77.211.106"


def test_the_last_block_and_the_ends_of_each_block_stay_unused():
    addresses = [address_of(MESH, RANGE, f"n{number}").packed for number in range(5000)]
    assert {address[2] for address in addresses} == set(range(255))
    assert {address[3] for address in addresses} == set(range(1, 255))
