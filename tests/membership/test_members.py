"""Members' names and WireGuard keys, and how an operator names a member."""

import pytest

from keel.mesh.membership.announced import Facts
from keel.mesh.membership.members import chain, find, view
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import Capability, Endpoint, NodeName
from tests.cases import cases
from tests.factories_mesh import Mesh, key, seal, wg
from tests.raises import raises

MESH = Mesh()
A, B, C = (MESH.admission("f", name) for name in "abc")
NAMES = {key(name): name for name in "fabcxy"}


def seen(*raws):
    return view(MESH.roster(*raws))


def member(name, *raws):
    found = seen(*raws).by_key(key(name))
    assert found is not None
    return found


def keys_of(*raws):
    return {NAMES[one.key]: one.wireguard for one in seen(*raws).members}


def codes(*raws):
    return [(one.code, NAMES[one.subject]) for one in seen(*raws).warnings]


def test_a_members_newest_self_record_applies():
    newest = MESH.said("a", counter=3, roots=["b"])
    found = member("a", A, MESH.said("a", counter=2), newest)
    assert (found.lived, found.self_record and found.self_record.counter) == (3, 3)
    assert (found.capability, found.roots) == (Capability.ETCD, (key("b"),))
    assert found.facts == Facts()
    assert found.exact_name == f"{found.name}~{found.key[:4]}"


def test_two_self_records_of_one_counter_are_a_clone():
    raws = [MESH.said("a", roots=["b"]), MESH.said("a", roots=["c"])]
    lower = min(raws, key=lambda raw: MESH.hashes(raw))
    assert member("a", A, *raws).roots == member("a", A, lower).roots
    assert codes(A, *raws) == [("clone", "a")]
    assert codes(A, *raws, MESH.said("a", counter=2)) == []


K = wg("contested")
RAWS = {
    "a-admitted-with-it": MESH.admission("f", "a", minutes=5, wireguard=K),
    "b-admitted-with-it-later": MESH.admission("f", "b", minutes=6, wireguard=K),
    "a-takes-it": MESH.said("a", counter=4, wireguard=K, since=20),
    "b-takes-it-later": MESH.said("b", counter=2, wireguard=K, since=30),
    "b-says-it-always-had-it": MESH.said("b", counter=2, wireguard=K, since=-9999),
}


@cases(
    "raws, owner",
    {
        "admitted-first": ([RAWS["a-admitted-with-it"], RAWS["b-admitted-with-it-later"]], "a"),
        "an-admission-before-ones-own-word": (
            [RAWS["a-admitted-with-it"], B, RAWS["b-says-it-always-had-it"]],
            "a",
        ),
        "who-has-it-longer": ([A, RAWS["a-takes-it"], B, RAWS["b-takes-it-later"]], "a"),
        "nobody-had-it-before-being-admitted": (
            [
                A,
                RAWS["a-takes-it"],
                MESH.admission("f", "b", minutes=25),
                RAWS["b-says-it-always-had-it"],
            ],
            "a",
        ),
        "who-has-another-by-now-claims-it-no-more": (
            [A, RAWS["a-takes-it"], B, MESH.said("a", counter=5), RAWS["b-takes-it-later"]],
            "b",
        ),
        "only-the-living-claim": (
            [
                RAWS["a-admitted-with-it"],
                RAWS["b-admitted-with-it-later"],
                MESH.removal("f", "a"),
            ],
            "b",
        ),
        "equal-times-the-nearer": (
            [A, MESH.admission("a", "x", wireguard=K), MESH.admission("f", "b", wireguard=K)],
            "b",
        ),
    },
)
def test_a_wireguard_key_stays_with_its_first_owner(raws, owner):
    for order in (raws, raws[::-1]):
        holders = [name for name, held in keys_of(*order).items() if held == K]
        assert holders == [owner]


def test_a_member_that_claims_anothers_wireguard_key_gets_none_and_a_warning():
    raws = [A, B, MESH.said("b", wireguard=wg("a"))]
    assert keys_of(*raws) == {"f": wg("f"), "a": wg("a"), "b": None}
    assert member("b", *raws).claimed == wg("a")
    (warning,) = seen(*raws).warnings
    assert (warning.code, warning.subject) == ("wireguard-key-twice", key("b"))
    assert warning.text == "b uses the WireGuard key of a"


def named(by, who, name, **fields):
    return seal("admission", replace(MESH.admission_body(by, who, **fields), name=name), by)


TWINS = (named("f", "a", "web"), named("f", "b", "web"))
MARKS = {name: f"web~{key(name)[:4]}" for name in "ab"}


def test_members_with_equal_names_both_stay_and_get_distinct_labels():
    twins = seen(*TWINS)
    assert sorted(one.display for one in twins.members) == sorted(["f", *MARKS.values()])
    assert sorted(codes(*TWINS)) == [("name-twice", "a"), ("name-twice", "b")]
    assert {one.key for one in twins.named(NodeName("web"))} == {key("a"), key("b")}


@cases(
    "endpoint, named",
    {
        "public": ("9.9.9.9:51820", ["endpoint-twice"]),
        "in two places' own networks": ("192.168.0.7:51820", []),
    },
)
def test_a_public_endpoint_of_two_members_causes_a_warning(endpoint, named):
    bodies = {name: MESH.self_body(name) for name in "ab"}
    both = [
        seal("self", replace(body, endpoints=(Endpoint.parse(endpoint),)), name)
        for name, body in bodies.items()
    ]
    assert [warning.code for warning in seen(A, B, *both).warnings] == named


def test_the_suffix_of_a_duplicate_name_grows_until_it_is_unique():
    by_mark: dict[str, str] = {}
    for n in range(5000):
        other = by_mark.setdefault(key(f"n{n}")[:4], f"n{n}")
        if other != f"n{n}":
            break
    twins = seen(named("f", other, "web"), named("f", f"n{n}", "web"))
    displays = {one.display for one in twins.members if one.name == "web"}
    assert len(displays) == 2
    assert min(len(display) for display in displays) > len("web~1234")


def test_names_of_removed_members_are_free():
    left = seen(*TWINS, MESH.removal("f", "a"))
    assert [one.display for one in left.named(NodeName("web"))] == ["web"]


def test_renaming_a_member_by_a_second_admission_does_not_free_its_name_for_an_impostor():
    """b is nearer to the founder than x, whose admission of y called it web."""
    mine = (A, B, MESH.admission("a", "x"), named("x", "y", "web"))
    hostile = (named("b", "y", "other"), named("b", "puppet", "web"))
    found = seen(*mine, *hostile)
    with raises(Refused, "member-ambiguous"):
        find(found, "web")
    by_name = {one.display: one.key for one in found.members}
    assert by_name[f"web~{key('puppet')[:4]}"] == key("puppet")
    assert find(found, "other").key == find(found, f"web~{key('y')[:8]}").key == key("y")
    assert find(seen(*mine, hostile[0]), "web").key == key("y")


def test_a_newer_admission_by_the_same_admitter_replaces_the_old_name():
    renamed = seen(A, MESH.admission("f", "b"), named("f", "b", "other", minutes=9))
    assert find(renamed, "other").names == {"other"}


@cases(
    "text, expected",
    {
        "name": ("f", "f"),
        "name-and-mark": (MARKS["b"], "b"),
        "longer-mark": (f"web~{key('b')}", "b"),
        "address": (MESH.address("a").compressed, "a"),
        "signing-key": (key("a"), "a"),
    },
)
def test_a_member_is_found_by_name_label_address_or_key(text, expected):
    assert NAMES[find(seen(*TWINS), text).key] == expected


@cases(
    "text, rule",
    {
        "two-of-that-name": ("web", "member-ambiguous"),
        "no-mark": ("web~", "member-unknown"),
        "unknown": ("nobody", "member-unknown"),
        "anothers-mark": (f"f~{key('a')[:4]}", "member-unknown"),
        "empty": ("", "member-unknown"),
    },
)
def test_an_unknown_or_ambiguous_name_is_refused(text, rule):
    with raises(Refused, rule) as refused:
        find(seen(*TWINS), text)
    assert refused.value.remedy()


def test_an_ambiguous_name_is_refused_with_both_addresses():
    with pytest.raises(Refused) as refused:
        find(seen(*TWINS), "web")
    for name in "ab":
        assert MESH.address(name).compressed in refused.value.summary()


def test_of_several_admissions_the_newest_by_the_nearest_signer_applies():
    raws = [
        A,
        MESH.admission("f", "b", minutes=1, wireguard=wg("old")),
        MESH.admission("f", "b", minutes=2, wireguard=wg("new")),
        MESH.admission("a", "b", minutes=9, wireguard=wg("far")),
    ]
    assert keys_of(*raws)["b"] == keys_of(*raws[::-1])["b"] == wg("new")


def test_a_chain_is_for_live_members_only():
    with raises(Refused, "member-unknown"):
        chain(MESH.roster(A, MESH.removal("f", "a")), key("a"))


def test_a_removed_member_is_listed_with_its_removal_record():
    removal = MESH.removal("f", "a")
    assert seen(A, removal).removed == {key("a"): MESH.hashes(removal)}


def test_a_member_cannot_take_a_key_by_admitting_a_puppet_with_an_old_date():
    victim = MESH.admission("f", "b", minutes=6, wireguard=K)
    puppet = MESH.admission("a", "x", minutes=-9999, wireguard=K)
    assert keys_of(A, victim, puppet)["b"] == K


@pytest.mark.parametrize(("first", "second"), [("a", "b"), ("b", "a")])
def test_only_a_member_that_could_remove_another_can_take_its_key_through_a_puppet(first, second):
    """Backdating the second admission makes no difference."""
    victim = MESH.admission(first, "x", minutes=6, wireguard=K)
    puppet = MESH.admission(second, "y", minutes=-9999, wireguard=K)
    again = MESH.admission(second, "x", minutes=-9999, wireguard=K)
    could_remove = member("x", A, B, victim, again).remover == key(second)
    for order in ((A, B, victim, puppet), (puppet, victim, B, A)):
        assert keys_of(*order) == {
            "f": wg("f"),
            "a": wg("a"),
            "b": wg("b"),
            "x": None if could_remove else K,
            "y": K if could_remove else None,
        }
