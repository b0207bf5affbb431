"""The stories that the tests of kills, power cuts and full disks run."""

import base64
from datetime import timedelta

from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcdpki import crls
from keel.mesh.etcdpki.certs import der, serial_of
from keel.mesh.etcdpki.ledger import Event, granted_to
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.learner_log import LearnerLog
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.membership import roster
from keel.mesh.membership.addressing import address_of
from keel.mesh.membership.key_pairs import signing_pair
from keel.mesh.membership.records import Admission
from keel.mesh.node import store
from keel.places.unit_names import MESH_UNIT
from keel.values.types import LOCALHOST, Secret
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged
from tests.flow.faults import (
    stories_accept,
    stories_adopt,
    stories_credentials,
    stories_names,
    stories_paths,
    stories_removal,
    stories_replace,
    stories_reset,
    stories_rotate_key,
    stories_rotation,
    stories_settings,
    stories_signer,
    stories_stolen,
    stories_window,
)
from tests.flow.faults.kill import Story, tolerate
from tests.flow.growing import three_voters, voters
from tests.flow.held import crl
from tests.flow.world import World

# --- setups


@arranged
def one_node(scratch):
    world = World(scratch)
    world.node("a")
    return world


@arranged
def a_founder(scratch):
    world = one_node(scratch)
    world.create("a")
    return world


@arranged
def one_invited(scratch):
    world = a_founder(scratch)
    world.node("b")
    world.tokens["b"] = world.invite("a")
    return world


@arranged
def two_members(scratch):
    world = one_invited(scratch)
    world.join("b", world.tokens["b"])
    world.settle()
    world.timers()
    return world


@arranged
def a_third_invited(scratch):
    world = two_members(scratch)
    world.node("c")
    world.tokens["c"] = world.invite("a")
    return world


@arranged
def a_third_invited_by_b(scratch):
    """b is not the signer. It relays the request, and c also asks the signer directly."""
    world = two_members(scratch)
    world.node("c")
    world.tokens["c"] = world.invite("b")
    return world


@arranged
def a_claim_that_lapsed(scratch):
    """c got a certificate and a place in a bootstrap, but its invite expired unconfirmed."""
    world = two_members(scratch)
    world.node("c")
    world.tokens["c"] = world.invite("a", life=timedelta(minutes=30))
    world.net.lose("request", source="c", path="/v1/hello", count=999)
    assert tolerate(lambda: world.join("c", world.tokens["c"])) is not None
    world.off("c", seconds=1800)
    return world


@arranged
def three_without_etcd(scratch):
    world = World(scratch)
    for name in "abc":
        world.node(name, mode="cloud")
    world.create("a")
    for name in "bc":
        world.tokens[name] = world.invite("a")
        world.join(name, world.tokens[name])
        world.settle()
    world.timers()
    return world


@arranged
def three_that_can_now(scratch):
    """A mesh without an etcd root, whose members became able to run etcd."""
    world = three_without_etcd(scratch)
    for name in "abc":
        world.make_capable(name)
    world.timers()
    return world


@arranged
def a_fourth_invited(scratch):
    world = three_voters(scratch)
    world.tokens["d"] = world.invite("a")
    return world


@arranged
def one_lost_its_data(scratch):
    world = three_voters(scratch)
    node = world.net.nodes["b"]
    node.units.stop(UNIT)
    node.files.remove(node.paths.etcd_data / "member")
    world.net.clock.sleep(20)
    world.timers(*"abc")
    return world


@arranged
def a_year_passed(scratch):
    """Every intermediate certificate is due. The 30-day certificates and the CRL have expired."""
    world = three_voters(scratch)
    world.net.clock.leap(270 * 86400.0)
    return world


@arranged
def a_crl_is_due(scratch):
    world = three_voters(scratch)
    world.net.clock.leap(19 * 86400.0)
    world.timers()
    world.net.clock.leap(1.5 * 86400.0)
    return world


@arranged
def one_has_news(scratch):
    """b was cut off while c joined and b changed its trust roots. So b has records to fetch and
    send."""
    world = World(scratch)
    world.mesh("ab", spare="c", mode="cloud")
    world.net.partition("b", "ac")
    world.join("c", world.invite("a"))
    world.trust("b", "a")
    world.settle()
    world.net.heal()
    world.kicks.clear()
    return world


# --- actions, and their repetition after the crash


def create(world):
    world.create("a")


def create_again(world):
    create(world)
    invite_again(world)


def invite(world):
    world.tokens["b"] = world.invite("a")


def invite_again(world):
    """Create another invite, and check that its token works."""
    invite(world)
    world.node("b")
    world.join("b", world.tokens["b"])
    world.settle()
    world.timers()


def join(name):
    def act(world):
        world.join(name, world.tokens[name])
        world.settle()

    return act


def join_again(name, others):
    """Repeat the join with the same token. The node must keep its keys, and so its address."""

    def act(world):
        began_with = _address_begun(world, name)
        if refused := tolerate(lambda: world.join(name, world.tokens[name])):
            assert refused.rule == "join-behind", refused  # the inviter has only just booted
            world.settle()
            world.join(name, world.tokens[name])
        if began_with is not None:
            assert world.loaded(name).address == began_with
        world.settle()
        world.timers(*others, name)

    return act


def bootstrap(world):
    tolerate(lambda: world.join("c", world.tokens["c"]))
    world.rest("a", "b", "c", rounds=4)


def bootstrap_again(world):
    join_again("c", "ab")(world)
    world.rest("a", "b", "c", rounds=12)


def grow(world):
    tolerate(lambda: world.join("d", world.tokens["d"]))
    world.settle()
    world.timers(*"abcd", seconds=5.0, rounds=3)


def grow_again(world):
    join_again("d", "abc")(world)
    voters_become(world, *"abcd")


def replace(world):
    host, spec = world.host("b"), world.spec("b")
    tolerate(lambda: member_place.recover(host, spec, world.loaded("b")))
    world.timers(*"abc", seconds=5.0, rounds=3)


def replace_again(world):
    """Repeat the command after the victim has caught up. It is refused if it had completed."""
    world.timers(*"abc")
    host, spec = world.host("b"), world.spec("b")
    refused = tolerate(lambda: member_place.recover(host, spec, world.loaded("b")))
    assert refused is None or getattr(refused, "rule", "") in ("replace-serves", "locked"), refused
    voters_become(world, *"abc")
    world.timers("b", seconds=member_place.REPLACE_SECONDS)  # until the stored request expires


def voters_become(world, *names):
    for _ in range(8):
        if voters(world) == "".join(names) and world.formed(names):
            break
        world.timers(*names, seconds=10.0)
    world.timers(*names)


def form(world):
    tolerate(lambda: world.form("a"))
    world.rest("a", "b", "c", rounds=4)


def form_again(world):
    world.settle()  # a member that was off must exchange rosters first
    world.form("a")
    world.rest("a", "b", "c", rounds=12)


def sync(world):
    world.sync("b")


def sync_again(world):
    world.sync("b")
    world.timers()


def timers(world):
    world.timers("a", "b", rounds=2)


def leave(world):
    world.leave("b")


def leave_again(world):
    """Repeat the command, unless the node has already left."""
    if store.load(world.host("b")) is not None:
        world.leave("b")
    world.timers("a", "c")


def renew(world):
    world.timers(*"bca", seconds=5.0, rounds=2)


def renew_again(world):
    """Run more passes, which check that the new certificates are in use."""
    world.timers(*"abc", seconds=5.0, rounds=4)


def _address_begun(world, name):
    """Return the address that follows from the node's stored keys, if it has any."""
    host, mesh = world.host(name), world.tokens[name].mesh
    for place in (host.paths.pending_join(mesh), host.paths.mesh):
        raw = host.files.read(place / "signing.key")
        if raw is not None:
            seed = Secret(base64.b64decode(raw))
            return address_of(mesh, signing_pair(seed).public)
    return None


# --- checks of the end state


def members_are(*names):
    """Check that exactly these nodes are members, have the same roster and are peers of each other.
    Each invite was used by one node, and each key was admitted once."""

    def holds(world):
        nodes = {name: world.loaded(name) for name in names}
        for node in nodes.values():
            assert sorted(one.display for one in node.view.members) == sorted(names)
        assert len({roster.digest(node.roster) for node in nodes.values()}) == 1
        admitted = [
            entry.body.ed25519
            for entry in nodes[names[0]].roster.entries.values()
            if isinstance(entry.body, Admission)
        ]
        assert len(admitted) == len(set(admitted))
        for name in names:
            assert MESH_UNIT in world.net.nodes[name].units.enabled()
            assert {n.address for o, n in nodes.items() if o != name} <= world.peers(name)
        spent = {i.invite: i for n in names for i in load_invites(world.host(n))}
        for name, token in world.tokens.items():
            if name in names:
                assert spent[token.invite].phase is InvitePhase.SPENT
                assert spent[token.invite].claim.ed25519 == nodes[name].key

    return holds


def one_cluster(world):
    members_are("a", "b", "c")(world)
    assert voters(world) == "abc"
    assert world.formed("abc")


def four_voters(world):
    members_are(*"abcd")(world)
    (cluster,) = world.etcd.births()
    assert (voters(world), len(cluster.members)) == ("abcd", 4)
    assert world.formed("abcd")
    assert world.host("d").etcd_at(LOCALHOST).get(b"early") == b"kept"
    nothing_is_open(world, *"abcd")


def whole_under_a_new_id(world):
    (cluster,) = world.etcd.births()
    assert (voters(world), len(cluster.members)) == ("abc", 3)
    assert world.formed("abc")
    assert world.host("b").etcd_at(LOCALHOST).get(b"early") == b"kept"
    assert files.load_cluster(world.host("b")).replaced is not None
    nothing_is_open(world, *"abc")


def nothing_is_open(world, *names):
    """Check that all queues and the signer's log of learners are empty."""
    for name in names:
        assert files.load_queue(world.host(name)).entries == ()
    assert files.load_learner_log(world.host("a")) == LearnerLog()


def one_cluster_and_no_queue(world):
    one_cluster(world)
    for name in "abc":
        assert files.load_queue(world.host(name)).entries == ()


def nothing_is_left_of_the_claim(world):
    host = world.host("a")
    ledger, log = files.load_ledger(host), files.load_bootstrap_log(host)
    assert [line.event for line in ledger.lines].count(Event.REVOKED) == 1
    crl = crls.read_crl(files.load_crl(host) or b"", files.load_roots(host))
    assert (crl.number, len(crl.revoked)) == (2, 1)
    assert [one.over for one in log.formations] == [True]
    assert files.load_queue(host).entries == ()


def every_chain_is_new(world):
    """Check that each member uses one new intermediate certificate, and that no step failed."""
    ledger = files.load_ledger(world.host("a"))
    for name in "abc":
        host, node = world.host(name), world.loaded(name)
        grants = granted_to(ledger, node.key)
        held, leaves = files.load_intermediate(host), files.load_leaves(host)
        assert len(grants) == 2
        assert (held[0], serial_of(held[1].certificate)) == (2, grants[-1].serial)
        assert leaves.member.chain == (held[1].certificate,)
        assert host.etcd_at(node.address).served()[1] == der(leaves.member.leaf)
        assert files.load_failures(host).entries == ()
    one_cluster(world)


def one_crl_everywhere(world):
    now = world.host("a").clock.now()
    found = {name: crl(world, name) for name in "abc"}
    assert len({one.der for one in found.values()}) == 1
    assert found["a"].next_update - now > timedelta(days=29)
    for name in "abc":
        installed = world.host(name).overlay.laid("crl.der")
        assert installed.reveal() == found["a"].der
        assert files.load_failures(world.host(name)).entries == ()


def b_is_gone(world):
    assert store.load(world.host("b")) is None
    assert world.net.nodes["b"].wireguard.devices == {}
    for name in "ac":
        node = world.loaded(name)
        assert sorted(one.display for one in node.view.members) == ["a", "c"]
        assert world.peers(name) <= {world.loaded(other).address for other in "ac"} | {
            one.address for one in load_invites(world.host(name))
        }
    assert world.agree("ac")


STORIES = {
    "create": Story(one_node, create, create_again, members_are("a", "b"), "a", 95),
    "invite": Story(a_founder, invite, invite_again, members_are("a", "b"), "a", 10),
    "join, the joiner": Story(
        one_invited, join("b"), join_again("b", "a"), members_are("a", "b"), "b", 150
    ),
    "join, the inviter": Story(
        one_invited, join("b"), join_again("b", "a"), members_are("a", "b"), "a", 65
    ),
    "sync": Story(one_has_news, sync, sync_again, members_are("a", "b", "c"), "b", 18),
    "leave": Story(three_without_etcd, leave, leave_again, b_is_gone, "b", 28),
    "bootstrap, the joiner": Story(
        a_third_invited, bootstrap, bootstrap_again, one_cluster, "c", 330
    ),
    "bootstrap, the signer": Story(
        a_third_invited, bootstrap, bootstrap_again, one_cluster, "a", 210
    ),
    "relay, the inviter": Story(
        a_third_invited_by_b, bootstrap, bootstrap_again, one_cluster_and_no_queue, "b", 165
    ),
    "lapse, the signer": Story(
        a_claim_that_lapsed, timers, timers, nothing_is_left_of_the_claim, "a", 40
    ),
    "bootstrap, the other": Story(
        a_third_invited, bootstrap, bootstrap_again, one_cluster, "b", 165
    ),
    "learner, the joiner": Story(a_fourth_invited, grow, grow_again, four_voters, "d", 300),
    "learner, the signer": Story(a_fourth_invited, grow, grow_again, four_voters, "a", 200),
    "replacement, the member": Story(
        one_lost_its_data, replace, replace_again, whole_under_a_new_id, "b", 100
    ),
    "replacement, the signer": Story(
        one_lost_its_data, replace, replace_again, whole_under_a_new_id, "a", 100
    ),
    "renewal, a member": Story(a_year_passed, renew, renew_again, every_chain_is_new, "b", 160),
    "renewal, the signer": Story(a_year_passed, renew, renew_again, every_chain_is_new, "a", 255),
    "CRL, the signer": Story(a_crl_is_due, renew, renew_again, one_crl_everywhere, "a", 170),
    "CRL, a member": Story(a_crl_is_due, renew, renew_again, one_crl_everywhere, "b", 150),
    "form, the signer": Story(three_that_can_now, form, form_again, one_cluster, "a", 300),
    "form, a member": Story(three_that_can_now, form, form_again, one_cluster, "b", 200),
    **stories_accept.STORIES,
    **stories_adopt.STORIES,
    **stories_credentials.STORIES,
    **stories_names.STORIES,
    **stories_paths.STORIES,
    **stories_removal.STORIES,
    **stories_rotate_key.STORIES,
    **stories_rotation.STORIES,
    **stories_replace.STORIES,
    **stories_reset.STORIES,
    **stories_settings.STORIES,
    **stories_signer.STORIES,
    **stories_stolen.STORIES,
    **stories_window.STORIES,
}
