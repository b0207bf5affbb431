"""The signer was removed: what every member says of it, at once, and what none advises."""

from datetime import timedelta
from pathlib import Path

import pytest

from keel.errors import PeerError, Refused
from keel.mesh.etcd.ca import enrol
from keel.mesh.etcdstate import files
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.etcd.signer.lost_kit import vote_out, without_signer
from tests.flow.held import warned
from tests.raises import raises

pytestmark = pytest.mark.lives

WRONG = ("keel mesh leave", "form` makes one", "a node that is gone", "sync`, then this again")
"""Advice that would cost something here, or that nobody can follow."""


world = given(without_signer)


def test_what_is_reported_after_one_vote_can_be_typed(fresh):
    """--vote is refused for the signer, and --lost for one that is back."""
    fresh.cluster("abc")
    fresh.off("a")
    _, _, err = typed(fresh, "b", "mesh remove --lost a --confirm a")
    assert "keel: hint: for all: the same removal on more than half of the members" in err
    (blocked,) = [one for one in warned(fresh, "b") if one["code"] == "member-blocked"]
    assert "`keel mesh remove --lost a --confirm a`" in blocked["remedy"]
    assert "--vote" not in blocked["remedy"]
    fresh.boot("a")
    status, _, err = typed(fresh, "c", "mesh remove --lost a --confirm a")
    assert status == 3
    assert "it answered just now" in err[-2]
    assert "--lost" not in err[-1]


def end(world, name):
    """When the certificate ends that only a signer renews."""
    granted = files.load_intermediate(world.host(name))
    return f"{granted[1].certificate.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}"


def test_every_member_says_that_nobody_grants_and_until_when_it_lasts(world):
    first = min("bcd", key=lambda one: (end(world, one), one))
    for name in "bcd":
        (found,) = warned(world, name)
        assert (found["code"], found["severity"]) == ("signer-lost", "critical")
        assert found["text"] == (
            "the signer, a, was removed: nobody can grant, renew or revoke a certificate any more;"
            f" the first one ends {end(world, first)}, that of {first}"
        )
        assert "docs/trouble.md" in found["remedy"]
        assert typed(world, name, "mesh status --check")[0] == 1
    etcd = document(world, "b", "mesh etcd status")[1]["etcd"]
    assert (etcd["holder"], etcd["holder_removed"]) == (None, "a")
    out = typed(world, "b", "mesh etcd status")[1]
    assert out.startswith("etcd: voter, signer <none>: a was removed\n")
    for other in "cd":
        world.net.cut("b", other)
    (found,) = [one for one in warned(world, "b") if one["code"] == "signer-lost"]
    assert f"ends {end(world, 'b')}, that of b" in found["text"]


def advice(world, name, line):
    """All that a command says, which names nothing that would cost something."""
    status, out, err = typed(world, name, line)
    text = "\n".join((out, *err))
    assert [wrong for wrong in WRONG if wrong in text] == []
    return status, text


def joined(world):
    world.admit("e", "b")
    world.timers(*"bcde", rounds=3)
    return world


def test_who_joins_then_hears_it_with_the_answer(world):
    path = world.scratch() / "token"
    path.write_bytes(world.make_invite("b").token.reveal())
    status, text = advice(world, "e", f"mesh join --token-file {path}")
    assert status == 0
    why = "the signer, a, was removed, and nobody else has the key"
    assert f"keel: etcd: a certificate waits for a signer: {why}" in text


def test_who_joined_then_waits_for_nobody_and_no_command_sends_anybody_on(world):
    joined(world)
    (found,) = warned(world, "e")
    assert found["code"] == "signer-lost"
    assert "the first one ends" in found["text"]
    assert document(world, "e", "mesh etcd status")[1]["etcd"]["waiting"] == []
    for name in "be":
        for line in ("mesh etcd form", "mesh etcd form --dry-run"):
            status, text = advice(world, name, line)
            assert (status, "nobody can grant a certificate any more" in text) == (3, True)
        assert "another node holds the root" not in advice(world, name, "mesh etcd tend")[1]
    for line in ("mesh status", "mesh etcd recover --replace"):
        advice(world, "e", line)
    lose(world, "d")
    status, text = advice(world, "d", "mesh etcd recover --replace")
    assert (status, "the signer, a, was removed" in text) == (3, True)
    world.net.lose("request", source="e", path="/v1/etcd", count=99)
    (found,) = warned(world, "e")
    assert found["text"].endswith("; when the first one ends no member says just now")


def days(world, count):
    world.net.clock.sleep(timedelta(days=count).total_seconds())
    world.timers(*"bcd", rounds=3)


def test_a_renewal_that_nobody_can_grant_is_no_failure_beside_it(world):
    """The date is told already; the last week says once more that it comes."""
    days(world, 300)
    assert [one["code"] for one in warned(world, "b")] == ["signer-lost"]
    days(world, 60)
    found = warned(world, "b")
    assert {one["code"] for one in found} == {"signer-lost", "certificate-ends"}
    assert [one["remedy"] for one in found if "tend" in one["remedy"]] == []


@pytest.mark.parametrize("option", ["", " --dry-run"])
def test_what_the_loss_of_a_signer_costs_is_reported_before(fresh, option):
    fresh.mesh("abc")
    fresh.net.nodes["a"].power_off()
    before = fresh.loaded("b").roster
    typed(fresh, "b", f"mesh remove --lost a{option}")
    (text,) = [one for one in fresh.net.nodes["b"].console.said if "signer" in one]
    assert "nobody else can grant, renew or revoke a certificate of etcd's" in text
    assert fresh.loaded("b").roster == before


def test_without_a_cluster_nothing_is_lost_and_a_new_root_can_be_made(fresh):
    """Nobody but the signer ever had a certificate."""
    for name in "abcd":
        fresh.node(name, mode="cloud_advanced" if name == "a" else "cloud")
    fresh.create("a")
    for name in "bcd":
        fresh.admit(name)
    fresh.net.nodes["a"].power_off()
    vote_out(fresh, "a", "bcd")
    for name in "bcd":
        fresh.make_capable(name)
    fresh.timers(*"bcd")
    assert "signer-lost" not in {one["code"] for one in warned(fresh, "b")}
    for name in "cd":
        fresh.trust(name, "b")
    fresh.timers(*"bcd")
    fresh.form("b")
    fresh.rest(*"bcd")
    assert fresh.formed("bcd")


def test_a_signer_that_is_only_silent_is_waited_for(fresh):
    fresh.cluster("abcd")
    fresh.timers(*"abcd")
    fresh.off("a")
    fresh.timers(*"bcd")
    (found,) = warned(fresh, "b")
    assert found["code"] == "member-down"
    assert found["text"].endswith(
        "; it is the signer: until it is back nobody comes into the cluster, and no certificate is"
        f" revoked; this node renews its own until {end(fresh, 'b')}"
        "; if it is gone for good, `keel mesh etcd signer replace` here"
    )
    vote_out(fresh, "a", "b")  # one vote of three that are needed
    found = next(one for one in warned(fresh, "b") if one["code"] == "member-blocked")
    assert "; it is the signer: until it is back nobody comes into the cluster" in found["text"]


def test_who_has_a_certificate_and_no_cluster_joins_again_for_a_new_root(fresh):
    for name in "abcd":
        fresh.node(name, mode="cloud_advanced" if name in "ab" else "cloud")
    fresh.create("a")
    for name in "bcd":
        fresh.admit(name)
    fresh.timers(*"abcd")
    assert files.load_intermediate(fresh.host("b")) is not None
    fresh.net.nodes["a"].power_off()
    vote_out(fresh, "a", "bcd")
    for name in "cd":
        fresh.make_capable(name)
    fresh.timers(*"bcd")
    assert warned(fresh, "b") == []
    for name in "bc":
        status, _, err = typed(fresh, name, "mesh etcd form")
        who = "this node" if name == "b" else "b"
        assert (status, err[0]) == (
            3,
            f"keel: error: {who} trusts the etcd root of a signer that was removed",
        )
    fresh.leave("b")
    fresh.settle()
    fresh.admit("b", "c")
    fresh.trust("d", "c")
    fresh.timers(*"bcd")
    fresh.form("c")
    fresh.rest(*"bcd")
    assert fresh.formed("bcd")


def test_a_member_without_etcd_hears_of_the_signer_only_where_there_is_a_cluster(fresh):
    fresh.cluster("abc")
    fresh.node("x", mode="cloud")
    fresh.join("x", fresh.invite("b"))
    fresh.timers()
    fresh.off("a")
    fresh.timers()
    (found,) = warned(fresh, "x")
    assert found["text"].endswith("and no certificate is revoked")


def test_without_a_cluster_a_signer_that_is_off_keeps_nobody_waiting(fresh):
    fresh.node("a")
    fresh.create("a")
    for name in "xy":
        fresh.admit(name, mode="cloud")
    fresh.timers()
    fresh.off("a")
    fresh.timers()
    (found,) = warned(fresh, "x")
    assert "signer" not in found["text"]


# --- the old signer, on again


@arranged
def old_signer_on(scratch):
    """It knows nothing of its removal, and hears nobody."""
    world = without_signer(scratch)
    world.boot("a")
    world.timers(rounds=12)
    return world


def token_of(world, inviter):
    path = world.scratch() / f"token-{inviter}"
    path.write_bytes(world.make_invite(inviter).token.reveal())
    return str(path)


@given
@arranged
def told(scratch):
    """A member's invite tells it."""
    world = old_signer_on(scratch)
    tell(world)
    return world


def tell(world):
    status, _, err = typed(world, "a", f"mesh join --token-file {token_of(world, 'b')}")
    assert (status, err[0]) == (
        3,
        "keel: error: a node with this key was removed from the mesh for good",
    )
    assert "`keel mesh leave` here moves its keys and state below /var/lib/keel/left" in err[1]
    assert "the key of etcd's root is among them, perhaps the only copy: keep it" in err[1]


deaf = given(old_signer_on)


def test_the_old_signer_that_hears_nobody_is_sent_where_it_hears_the_truth(deaf):
    (found,) = [one for one in warned(deaf, "a") if one["code"] == "all-silent"]
    way = "`keel mesh invite` there and `keel mesh join` here"
    assert way in found["remedy"]
    status, _, err = typed(deaf, "a", "mesh leave --yes")
    assert (status, way in err[1]) == (3, True)


def test_once_it_was_told_it_says_one_thing_everywhere(told):
    (found,) = warned(told, "a")
    text = "this node was removed from the mesh: no member hears or answers it"
    assert (found["code"], found["text"]) == ("node-removed", text)
    for line in (
        "mesh create",
        "mesh create --dry-run",
        "mesh invite",
        "mesh invite --dry-run",
        "mesh remove b",
        "mesh remove b --dry-run",
        "mesh trust add --root b",
        "mesh trust drop --root b",
        "mesh etcd form",
        "mesh etcd form --dry-run",
        "mesh etcd form --replace-learner b",
        "mesh etcd recover --replace",
        "mesh etcd recover --replace --dry-run",
    ):
        status, out, err = typed(told, "a", line)
        assert (status, out, err) == (
            3,
            "",
            [f"keel: error: {text}", f"keel: hint: {found['remedy']}"],
        ), line


def test_once_it_was_told_nothing_starts_its_etcd(told):
    step, _ = told.tend("a")
    assert step.name == "removed"
    assert typed(told, "a", "spec apply")[0] in (0, 3)
    told.boot("a")
    told.timers("a")
    assert told.host("a").units.state("etcd.service").active == "failed"


def test_it_lets_nobody_in_by_an_invite_that_it_made_before(deaf):
    early = deaf.invite("a")
    tell(deaf)
    with raises(Refused, "join-inviter-removed"):
        deaf.join("e", early)


def test_who_has_not_heard_of_the_removal_is_granted_nothing_by_it(fresh):
    fresh.mesh("ab")
    fresh.host("a").paths.told_removed.touch()
    host, node = fresh.host("b"), fresh.loaded("b")
    with raises(PeerError, "node-removed"):
        enrol.request_grant(
            host, node, fresh.member("b", "a"), enrol.enrolment(host, node), node.key
        )


def everything_below(root):
    return {one.read_bytes() for one in root.rglob("*") if one.is_file()}


def test_it_leaves_with_all_it_has_and_says_where_the_key_lies(told):
    paths = told.host("a").paths
    key = (paths.generation(1) / "root.key").read_bytes()
    before = everything_below(paths.etcd) | everything_below(paths.etcd_data)
    status, out, err = typed(told, "a", "mesh leave --yes")
    assert (status, out.endswith(" left")) == (0, True)
    (text,) = [line for line in err if "the key of etcd's root is in " in line]
    place = Path(text.split(" is in ")[1].split(": keep it")[0])
    assert (place / "g1" / "root.key").read_bytes() == key
    assert before <= everything_below(paths.root / "var/lib")
    token = token_of(told, "b")
    assert typed(told, "a", f"mesh join --token-file {token}")[0] == 0
    told.settle()
    told.timers(rounds=3)
    assert [one["code"] for one in warned(told, "a")] == ["signer-lost"]
    assert {one.display for one in told.loaded("c").view.members} == set("abcd")


def test_a_member_that_listens_takes_the_word_of_its_removal_back(fresh):
    fresh.mesh("abc")
    fresh.host("b").paths.told_removed.touch()
    assert [one["code"] for one in warned(fresh, "b")] == ["node-removed"]
    assert typed(fresh, "b", f"mesh join --token-file {token_of(fresh, 'c')}")[0] == 0
    assert warned(fresh, "b") == []


def test_the_last_member_leaves_with_the_key_and_hears_where_it_is(fresh):
    fresh.mesh("a")
    node = fresh.net.nodes["a"]
    node.effects.crash_on = lambda text: "rename var/lib/keel/mesh " in f"{text} "
    assert node.dies(lambda: fresh.leave("a"))
    node.new_life()
    root = fresh.leave("a").root
    assert root is not None
    assert (root / "g1" / "root.key").exists()
