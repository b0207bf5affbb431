"""The fault tolerance on given paths: examples, and seeded random meshes against the definition."""

import random
from itertools import combinations

import pytest

from keel.mesh.reach.messages import MemberPath, PathKind
from keel.mesh.reach.tolerance import Link, LinkKind, Tolerance, Topology, fault_tolerance
from keel.values.types import Endpoint
from tests.cases import cases

ENDPOINT = Endpoint.parse("203.0.113.1:51820")
DIRECT, NONE = "direct", "none"  # Any other path is the name of the relay.


def path(member, how):
    if how == DIRECT:
        return MemberPath(member=member, kind=PathKind.DIRECT, endpoint=ENDPOINT)
    if how == NONE:
        return MemberPath(member=member, kind=PathKind.NONE)
    return MemberPath(member=member, kind=PathKind.RELAYED, relay=how)


def topology(members, paths, *, unable=""):
    """Both ends report `paths`, and a direct path to all others. `unable` members cannot relay."""
    current = [member for member in members if member not in unable]
    reports = {
        one: {
            other: path(other, paths.get(one + other) or paths.get(other + one) or DIRECT)
            for other in members
            if other != one
        }
        for one in current
    }
    return Topology(reports=reports, can_relay=frozenset(current))


def behind_nat(members, how):
    return {one + other: how for one, other in combinations(members, 2)}


@cases(
    "members, voters, paths, unable, failures, limited_by",
    {
        "all direct": ("abc", "abc", {}, "", 1, None),
        "two never meet": ("abc", "abc", {"bc": NONE}, "", 0, "a"),
        "a voter relays": ("abc", "abc", {"bc": "a"}, "", 0, "a"),
        "a second relay can take over": ("abcr", "abc", {"bc": "a"}, "", 1, None),
        "the second cannot relay": ("abcr", "abc", {"bc": "a"}, "r", 0, "a"),
        "the second is relayed itself": ("abcr", "abc", {"bc": "a", "cr": "a"}, "", 0, "a"),
        "a possible relay is no path": ("abcr", "abc", {"bc": NONE}, "", 0, "a"),
        "the only relay is no voter": ("abcr", "abc", behind_nat("abc", "r"), "", 0, "r"),
        "two relays are no voters": ("abcrs", "abc", behind_nat("abc", "r"), "", 1, None),
        "five with two relays": ("abcde", "abcde", behind_nat("cde", "a"), "", 1, "ab"),
        "five with three relays": ("abcde", "abcde", {"de": "a"}, "", 2, None),
        "only a star": ("abcde", "abcde", behind_nat("bcde", NONE), "", 0, ""),
        "two cannot relay": ("abc", "abc", {}, "bc", 1, None),
        "one end cannot relay": ("abc", "abc", {"bc": NONE}, "c", 0, "a"),
        "two voters": ("abr", "ab", {"ab": "r"}, "", 0, None),
    },
)
def test_examples(members, voters, paths, unable, failures, limited_by):
    found = fault_tolerance(topology(members, paths, unable=unable), voters, len(voters) // 2 + 1)
    expected = None if limited_by is None else frozenset(limited_by)
    assert found == Tolerance(failures=failures, limited_by=expected)


@cases(
    "by_b, by_c, link",
    {
        "both direct": (DIRECT, DIRECT, Link(LinkKind.DIRECT)),
        "one tries a direct endpoint": (DIRECT, "a", Link(LinkKind.RELAYED, "a")),
        "different relays": ("d", "a", Link(LinkKind.RELAYED, "d")),
        "one direction only": (DIRECT, NONE, Link(LinkKind.NONE)),
    },
)
def test_the_worse_report_counts_in_either_order(by_b, by_c, link):
    reports = {"b": {"c": path("c", by_b)}, "c": {"b": path("b", by_c)}}
    mesh = Topology(reports=reports, can_relay=frozenset())
    assert mesh.link("b", "c") == mesh.link("c", "b") == link


def test_a_member_that_a_report_omits_has_no_path():
    mesh = Topology(reports={"b": {}}, can_relay=frozenset())
    assert (mesh.link("b", "c").kind, mesh.link("c", "d").kind) == ("none", "unknown")


def random_report(rng, reporter, members, directness):
    others = [member for member in members if member != reporter]
    hows = (DIRECT if rng.random() < directness else rng.choice([NONE, *others]) for _ in others)
    return {other: path(other, how) for other, how in zip(others, hows, strict=True)}


def random_mesh(rng, *, voter_counts=(3, 3, 4, 5, 5, 6, 7), most_others=3):
    voters = list("abcdefghijk"[: rng.choice(voter_counts)])
    members = voters + list("rst"[: rng.randint(0, most_others)])
    current = [member for member in members if rng.random() < 0.9]
    directness = rng.choice((0.6, 0.8, 0.9, 0.97))
    reports = {
        member: random_report(rng, member, members, directness)
        for member in current
        if rng.random() < 0.9
    }
    serving = [voter for voter in voters if rng.random() < 0.95]
    mesh = Topology(reports=reports, can_relay=frozenset(current))
    return mesh, members, serving, len(voters) // 2 + 1


def survives(mesh, serving, quorum, failed):
    """The definition, from the raw reports."""

    def claims(one, other):
        ends = ((one, other), (other, one))
        return {mesh.reports[end][peer].kind for end, peer in ends if end in mesh.reports}

    def reach(one, other):
        if PathKind.RELAYED not in claims(one, other) or PathKind.NONE in claims(one, other):
            return PathKind.NONE not in claims(one, other)
        return any(
            claims(one, relay) == claims(other, relay) == {PathKind.DIRECT}
            for relay in mesh.can_relay - {one, other, *failed}
        )

    left = [voter for voter in serving if voter not in failed]
    groups = combinations(left, quorum)
    return any(all(reach(*pair) for pair in combinations(group, 2)) for group in groups)


def fewest_fatal_failures(mesh, members, serving, quorum):
    return next(
        size
        for size in range(len(members) + 1)
        for failed in combinations(members, size)
        if not survives(mesh, serving, quorum, failed)
    )


@pytest.mark.parametrize("seed", range(4))
def test_the_result_equals_that_of_trying_every_set_of_failures(seed):
    rng = random.Random(seed)
    outcomes = set()
    for _ in range(100):
        mesh, members, serving, quorum = random_mesh(rng)
        fatal = fewest_fatal_failures(mesh, members, serving, quorum)
        found = fault_tolerance(mesh, serving, quorum)
        assert found.failures == max(0, fatal - 1)
        assert (found.limited_by is None) == (found.failures == max(0, len(serving) - quorum))
        if found.limited_by is not None:
            assert len(found.limited_by) == fatal
            assert not survives(mesh, serving, quorum, found.limited_by)
        outcomes.add((found.failures, found.limited_by is None))
    assert outcomes >= {(0, True), (0, False), (1, True), (1, False), (2, True)}


def test_the_order_of_the_answers_has_no_effect():
    rng = random.Random(0)
    for _ in range(100):
        mesh, _, serving, quorum = random_mesh(rng)
        shuffled = dict(rng.sample(list(mesh.reports.items()), len(mesh.reports)))
        other = Topology(reports=shuffled, can_relay=mesh.can_relay)
        expected = fault_tolerance(mesh, serving, quorum)
        assert fault_tolerance(other, serving[::-1], quorum) == expected


def test_a_liar_costs_at_most_its_own_failure_and_gains_nothing_over_the_other_ends():
    rng = random.Random(0)
    for _ in range(200):
        mesh, members, serving, quorum = random_mesh(rng)
        liar = rng.choice(members)
        honest = {one: random_report(rng, one, members, 0.9) for one in members if one != liar}
        lie = random_report(rng, liar, members, rng.random())
        unheard = Topology(reports=honest, can_relay=mesh.can_relay)
        lying = Topology(reports={**honest, liar: lie}, can_relay=mesh.can_relay)
        failed = Topology(reports=honest, can_relay=mesh.can_relay - {liar})
        least = fault_tolerance(failed, set(serving) - {liar}, quorum).failures
        most = fault_tolerance(unheard, serving, quorum).failures
        assert least <= fault_tolerance(lying, serving, quorum).failures <= most


def test_the_result_for_more_than_nine_voters_is_never_too_high():
    rng = random.Random(0)
    for _ in range(10):
        mesh, members, serving, quorum = random_mesh(rng, voter_counts=(11,), most_others=0)
        fatal = fewest_fatal_failures(mesh, members, serving, quorum)
        assert fault_tolerance(mesh, serving, quorum).failures <= max(0, fatal - 1)


def test_one_relayed_pair_costs_a_large_cluster_at_most_one_failure():
    voters = [f"m{number}" for number in range(51)]
    mesh = topology(voters, {"m1m2": "m0"})
    assert fault_tolerance(mesh, voters, 26) == Tolerance(failures=24)
