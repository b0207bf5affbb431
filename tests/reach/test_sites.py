"""The guess of the sites, and the cure for every small distribution of voters."""

from itertools import combinations_with_replacement
from types import SimpleNamespace

import pytest

from keel.mesh.membership.members import Member
from keel.mesh.reach import site_loss, sites
from keel.mesh.reach.tolerance import Topology
from keel.values.types import Endpoint

NO_REPORTS = Topology(reports={}, can_relay=frozenset())


def member(name, site=None):
    """A member with only the parts of its records that the sites depend on."""
    return Member(
        key=name,
        display=name,
        address=None,
        admission=SimpleNamespace(time=name),
        admission_hash=None,
        self_record=SimpleNamespace(versions=(f"site={site}",) if site else (), endpoints=()),
        self_hashes=(),
        names=frozenset(),
        remover=None,
        distance=0,
    )


def grouped(addresses, **named):
    members = [member(name, named.get(name)) for name in addresses]
    return ["".join(site.member_names) for site in sites.group(members, addresses)]


@pytest.mark.parametrize("source", ["192.168.1.1:1", "100.64.0.1:1", "[fd00::1]:1", "127.0.0.1:1"])
def test_a_private_address_unites_nobody(source):
    addresses = sites.public_addresses(NO_REPORTS, dict.fromkeys("ab", Endpoint.parse(source)))
    assert grouped(addresses) == ["a", "b"]


def test_a_member_with_two_addresses_connects_two_groups():
    assert grouped({"a": {"x"}, "b": {"y"}, "c": {"x", "y"}, "d": {"z"}}) == ["abc", "d"]


def test_unnamed_members_do_not_unite_two_named_sites():
    assert grouped({name: {"x"} for name in "abcd"}, a="home", b="office") == ["a", "b", "cd"]


@pytest.mark.parametrize("site", ["<b>", "a`b`", "a\n", "x" * 64])
def test_a_site_that_no_spec_accepts_is_ignored(site):
    assert member("a", site).site is None


def layout_of(members, voters):
    return site_loss.Layout(sites=sites.group(members, {}), voters=voters, signer=members[-1].key)


@pytest.mark.parametrize("count", [1, 2, 3, 4])
def test_votes_are_given_up_only_if_that_makes_every_site_dispensable(count):
    for sizes in combinations_with_replacement(range(1, 7), count):
        members = [member(f"m{at}{n}", f"s{at}") for at in range(count) for n in range(sizes[at])]
        layout = layout_of(members, frozenset(one.key for one in members))
        leaving = {
            step.on
            for site in site_loss.indispensable(layout, NO_REPORTS)
            for step in site_loss.remedy_for(layout, site).commands
            if step.command == "keel mesh leave"
        }
        assert layout.signer not in leaving
        assert bool(leaving) == (count >= 3 and 2 * max(sizes) >= sum(sizes))
        if leaving:
            voters = layout.voters - leaving
            assert all(2 * len(site.keys & voters) < len(voters) for site in layout.sites)
