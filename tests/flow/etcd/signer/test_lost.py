"""What members report after the signer was removed, and which advice they must not give."""

from datetime import timedelta
from pathlib import Path

import pytest

from keel.mesh.etcd.ca import enrol
from keel.mesh.etcdstate import files
from keel.results.errors import PeerError, Refused
from tests.earlier_release import vote_out
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.etcd.signer.lost_kit import without_signer
from tests.flow.held import warned
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours

WRONG = ("keel mesh leave", "`keel mesh etcd form` to ", "`keel mesh sync`, then")
"""Advice that is harmful or useless after the signer was removed."""


world = given(without_signer)


def besides_the_key(world, name):
    """The warnings of a mesh that has voted, and so has no recovery key."""
    return [one for one in warned(world, name) if one["code"] != "signer-unexported"]


def end(world, name):
    """The expiry of the member's intermediate certificate, which only a signer can renew."""
    granted = files.load_intermediate(world.host(name))
    return f"{granted[1].certificate.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}"


def test_every_member_reports_the_lost_signer_and_the_first_expiry(world):
    first = min("bcd", key=lambda one: (end(world, one), one))
    for name in "bcd":
        (found,) = besides_the_key(world, name)
        assert (found["code"], found["severity"]) == ("signer-lost", "critical")
        assert found["text"] == (
            "the signer, a, was removed from the mesh. Until it is replaced, no node can join etcd,"
            " and the certificates that it issued cannot be renewed or revoked."
            f" The certificate of {first} expires first, at {end(world, first)}"
        )
        assert "`keel mesh replace a`" in found["remedy"]
        assert typed(world, name, "mesh status --check")[0] == 1
    etcd = document(world, "b", "mesh etcd status")[1]["etcd"]
    assert (etcd["holder"], etcd["holder_removed"]) == (None, "a")
    out = typed(world, "b", "mesh etcd status")[1]
    assert out.startswith("etcd: voter, signer <none> (a was removed)\n")
    for other in "cd":
        world.net.cut("b", other)
    (found,) = [one for one in warned(world, "b") if one["code"] == "signer-lost"]
    assert f"The certificate of b expires first, at {end(world, 'b')}" in found["text"]


def advice(world, name, line):
    """Return a command's status and output, which must contain no harmful advice."""
    status, out, err = typed(world, name, line)
    text = "\n".join((out, *err))
    assert [wrong for wrong in WRONG if wrong in text] == []
    return status, text


def joined(world):
    world.admit("e", "b")
    world.timers(*"bcde", rounds=3)
    return world


def test_a_join_reports_that_the_signer_was_removed(world):
    path = world.scratch() / "token"
    path.write_bytes(world.make_invite("b").token.reveal())
    status, text = advice(world, "e", f"mesh join --token-file {path}")
    assert status == 0
    why = "the signer a was removed from the mesh, and no member has replaced it"
    assert f"this node's certificate is waiting for a signer: {why}" in text


def test_no_command_gives_useless_advice_to_a_node_that_joined_without_a_signer(world):
    joined(world)
    (found,) = besides_the_key(world, "e")
    assert found["code"] == "signer-lost"
    assert "expires first, at " in found["text"]
    assert document(world, "e", "mesh etcd status")[1]["etcd"]["waiting"] == []
    for name in "be":
        for line in ("mesh etcd form", "mesh etcd form --dry-run"):
            status, text = advice(world, name, line)
            assert (status, "no member can issue certificates" in text) == (3, True)
        assert "is waiting for a:" not in advice(world, name, "mesh etcd tend")[1]
    for line in ("mesh status", "mesh etcd recover"):
        advice(world, "e", line)
    lose(world, "d")
    status, text = advice(world, "d", "mesh etcd recover")
    assert (status, "the signer a was removed" in text) == (3, True)
    world.net.lose("request", source="e", path="/v1/etcd", count=99)
    (found,) = besides_the_key(world, "e")
    assert found["text"].endswith(". No member reported when its certificate expires")


def days(world, count):
    world.net.clock.sleep(timedelta(days=count).total_seconds())
    world.timers(*"bcd", rounds=3)


def test_a_renewal_without_a_signer_is_not_reported_as_a_second_failure(world):
    """signer-lost already has the date. certificate-ends repeats it in the last week."""
    days(world, 300)
    assert [one["code"] for one in besides_the_key(world, "b")] == ["signer-lost"]
    days(world, 60)
    found = besides_the_key(world, "b")
    assert {one["code"] for one in found} == {"signer-lost", "certificate-ends"}
    assert [one["remedy"] for one in found if "tend" in one["remedy"]] == []


@pytest.mark.parametrize("option", ["", " --dry-run"])
def test_removing_the_signer_first_prints_the_consequences(fresh, option):
    fresh.mesh("abc")
    key = fresh.recovery_key()
    fresh.net.nodes["a"].power_off()
    before = fresh.loaded("b").roster
    typed(fresh, "b", f"mesh remove a --key {key}{option}")
    (text,) = [one for one in fresh.net.nodes["b"].console.said if "signer" in one]
    assert "no etcd certificate can be issued, renewed or revoked" in text
    assert fresh.loaded("b").roster == before


def test_without_a_cluster_nothing_is_lost_and_a_new_root_can_be_made(fresh):
    """Only the signer ever had a certificate."""
    for name in "abcd":
        fresh.node(name, mode="cloud_advanced" if name == "a" else "cloud")
    fresh.create("a", has_key=False)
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


def test_the_warning_about_an_offline_signer_says_what_stops_working(fresh):
    fresh.cluster("abcd")
    fresh.timers(*"abcd")
    fresh.off("a")
    fresh.find_paths()  # Until then, c and d still report a path to a.
    fresh.timers(*"bcd")
    (found,) = warned(fresh, "b")
    assert found["code"] == "member-down"
    assert found["text"].endswith(
        ". This member is the signer. While the signer is down, no node can join etcd and no"
        " certificate is revoked. This node can renew its own certificates without the signer"
        f" until {end(fresh, 'b')}"
    )
    assert "If a is permanently lost, run `keel mesh replace a --key FILE`" in found["remedy"]


def test_without_a_cluster_a_member_of_the_old_root_must_join_again(fresh):
    for name in "abcd":
        fresh.node(name, mode="cloud_advanced" if name in "ab" else "cloud")
    fresh.create("a", has_key=False)
    for name in "bcd":
        fresh.admit(name)
    fresh.timers(*"abcd")
    assert files.load_intermediate(fresh.host("b")) is not None
    fresh.net.nodes["a"].power_off()
    vote_out(fresh, "a", "bcd")
    for name in "cd":
        fresh.make_capable(name)
    fresh.timers(*"bcd")
    (wait,) = besides_the_key(fresh, "b")
    assert wait["code"] == "etcd-waits"
    assert "`keel mesh etcd form`" in wait["remedy"]
    for name in "bc":
        status, _, err = typed(fresh, name, "mesh etcd form")
        who = "this node" if name == "b" else "b"
        assert (status, err[0]) == (
            3,
            "keel: error: cannot form the cluster: the etcd root of a removed signer is trusted"
            f" on {who}",
        )
    fresh.leave("b")
    fresh.settle()
    fresh.admit("b", "c")
    fresh.trust("d", "c")
    fresh.timers(*"bcd")
    fresh.form("c")
    fresh.rest(*"bcd")
    assert fresh.formed("bcd")


def test_a_member_without_etcd_is_warned_that_the_cluster_s_signer_is_down(fresh):
    fresh.cluster("abc")
    fresh.node("x", mode="cloud")
    fresh.join("x", fresh.invite("b"))
    fresh.timers()
    fresh.off("a")
    fresh.timers()
    (found,) = warned(fresh, "x")
    assert found["text"].endswith("and no certificate is revoked")


def test_without_a_cluster_the_warning_does_not_mention_the_signer(fresh):
    fresh.node("a")
    fresh.create("a")
    for name in "xy":
        fresh.admit(name, mode="cloud")
    fresh.timers()
    fresh.off("a")
    fresh.timers()
    (found,) = warned(fresh, "x")
    assert "signer" not in found["text"]


# --- the old signer is started again


@arranged
def old_signer_on(scratch):
    """The old signer runs again. It does not know of its removal, and reaches no member."""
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
    """The old signer has learned of its removal from an attempt to join."""
    world = old_signer_on(scratch)
    tell(world)
    return world


def tell(world):
    status, _, err = typed(world, "a", f"mesh join --token-file {token_of(world, 'b')}")
    assert (status, err[0]) == (
        3,
        "keel: error: this node's key was removed from the mesh, and cannot be used to join again",
    )
    assert "run `keel mesh leave` on this node" in err[1]
    assert "moves the keys and the state to /var/lib/keel/left" in err[1]
    assert "Keep those files, because they may include the only copy of etcd's root key" in err[1]


deaf = given(old_signer_on)


def test_the_isolated_old_signer_is_advised_to_try_a_join(deaf):
    (found,) = [one for one in warned(deaf, "a") if one["code"] == "all-silent"]
    way = "`keel mesh invite` on that member, and `keel mesh join` on this node"
    assert way in found["remedy"]
    status, _, err = typed(deaf, "a", "mesh leave --yes")
    assert status == 3
    assert '"A node that was removed while it was offline" in docs/members.md' in err[1]


def test_the_removed_signer_gives_the_same_refusal_for_every_command(told):
    (found,) = warned(told, "a")
    text = "this node was removed from the mesh"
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
        "mesh etcd recover",
        "mesh etcd recover --dry-run",
    ):
        status, out, err = typed(told, "a", line)
        assert (status, out, err) == (
            3,
            "",
            [f"keel: error: {text}", f"keel: hint: {found['remedy']}"],
        ), line


def test_the_removed_signer_does_not_start_etcd(told):
    step, _ = told.tend("a")
    assert step.name == "removed"
    assert typed(told, "a", "spec apply")[0] in (0, 3)
    told.boot("a")
    told.timers("a")
    assert told.host("a").units.state("etcd.service").active == "failed"


def test_the_removed_signer_admits_no_node_with_an_earlier_invite(deaf):
    early = deaf.invite("a")
    tell(deaf)
    with raises(Refused, "join-inviter-removed"):
        deaf.join("e", early)


def test_a_signer_that_knows_of_its_removal_grants_nothing(fresh):
    fresh.mesh("ab")
    fresh.host("a").paths.told_removed.touch()
    host, node = fresh.host("b"), fresh.loaded("b")
    with raises(PeerError, "node-removed"):
        enrol.request_grant(
            host, node, fresh.member("b", "a"), enrol.enrolment(host, node), node.key
        )


def everything_below(root):
    return {one.read_bytes() for one in root.rglob("*") if one.is_file()}


def test_the_removed_signer_leaves_without_losing_a_file_and_names_the_key_s_path(told):
    paths = told.host("a").paths
    key = (paths.generation(1) / "root.key").read_bytes()
    before = everything_below(paths.etcd) | everything_below(paths.etcd_data)
    before.remove(paths.alerts.read_bytes())  # The leave resolves the alerts.
    status, out, err = typed(told, "a", "mesh leave --yes")
    assert (status, out) == (0, "Removed a (this node) from the mesh.")
    (text,) = [line for line in err if "the key of etcd's root certificate is in " in line]
    place = Path(text.split(" is in ")[1].split(". Keep it")[0])
    assert (place / "g1" / "root.key").read_bytes() == key
    assert before <= everything_below(paths.root / "var/lib")
    token = token_of(told, "b")
    assert typed(told, "a", f"mesh join --token-file {token}")[0] == 0
    told.settle()
    told.timers(rounds=3)
    assert [one["code"] for one in besides_the_key(told, "a")] == ["signer-lost"]
    assert {one.display for one in told.loaded("c").view.members} == set("abcd")


def test_a_false_report_of_a_removal_is_discarded_when_a_member_responds(fresh):
    fresh.mesh("abc")
    fresh.host("b").paths.told_removed.touch()
    assert [one["code"] for one in warned(fresh, "b")] == ["node-removed"]
    assert typed(fresh, "b", f"mesh join --token-file {token_of(fresh, 'c')}")[0] == 0
    assert warned(fresh, "b") == []


def test_the_last_member_keeps_the_root_key_after_an_interrupted_leave(fresh):
    fresh.mesh("a")
    node = fresh.net.nodes["a"]
    node.effects.crash_on = lambda text: "rename var/lib/keel/mesh " in f"{text} "
    assert node.dies(lambda: fresh.leave("a"))
    node.new_life()
    root = fresh.leave("a").root
    assert root is not None
    assert (root / "g1" / "root.key").exists()
