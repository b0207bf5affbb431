"""Each refusal of a token or a join has its own rule and exit status 3, and changes nothing."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.invite.messages import EtcdPart, JoinRequest, seal_request
from keel.mesh.invite.token import derive
from keel.mesh.lifecycle import create, invite_cancellation, inviter, joiner
from keel.mesh.membership.key_pairs import signing_pair
from keel.mesh.node import store
from keel.mesh.wireguard import tunnel
from keel.results.errors import Exit, KeelError, PeerError, Refused
from keel.values import record_types
from keel.values.record_types import replace
from keel.values.types import Capability, Endpoint, NodeName, Nonce, Secret
from tests.cases import cases
from tests.fakes.wireguard import public_of
from tests.flow.arranged import arranged, given
from tests.flow.lifecycle.join_refusals_kit import disk
from tests.flow.world import SPEC, World
from tests.raises import raises


@arranged
def one_invited(scratch):
    """a has created a mesh and an invite for b. b has not used the invite yet."""
    made = World(scratch)
    for name in "abc":
        made.node(name)
    made.create("a")
    made.tokens["b"] = made.invite("a")
    return made


world = given(one_invited)


def refuse(world, who, token, *, by="a"):
    """Return the refusal of a join, and check that the state of both nodes is unchanged."""
    nodes = [world.net.nodes[name] for name in (who, by)]
    before = [(disk(node), node.installation.laid) for node in nodes]
    with pytest.raises(Refused) as caught:
        world.join(who, token)
    assert [(disk(node), node.installation.laid) for node in nodes] == before
    assert caught.value.exit is Exit.REFUSED
    assert caught.value.remedy()
    return caught.value


def test_a_token_whose_only_endpoint_is_inside_the_mesh_is_refused(world):
    token = world.tokens["b"]
    inside = replace(token, endpoints=(Endpoint(host=token.address, port=51820),))
    assert refuse(world, "b", inside).rule == "endpoint-inside-mesh"


# --- refusals of create


def _clock_of_2002(node):
    node.clock.wrong_by = datetime(2002, 1, 1, tzinfo=UTC) - datetime(2026, 1, 1, tzinfo=UTC)
    return "clock-off"


def _invalid_hostname(node):
    node.paths.spec.write_text(SPEC.format(mode="cloud", name="a").replace("name: a", ""))
    node.machine.name = "!"
    return "no-name"


def _foreign_interface(node):
    node.wireguard.taken.add("keel0")
    return "interface-taken"


@pytest.mark.parametrize("spoil", [_clock_of_2002, _invalid_hostname, _foreign_interface])
def test_a_refused_create_leaves_nothing_behind(fresh, spoil):
    node = fresh.node("a")
    rule = spoil(node)
    with raises(Refused, rule):
        create.create(node.host, fresh.spec("a"))
    assert not list(node.paths.mesh.parent.rglob("*"))


# --- refusals because of the invite's state


def _spent(world):
    world.join("c", world.tokens["b"])
    world.settle()


def _expired(world):
    world.net.clock.sleep(24 * 3600)


def _cancelled(world):
    invite_cancellation.cancel(world.host("a"), world.spec("a"), world.tokens["b"].invite)


def _claimed(world):
    """c has received the answer, but its confirmation never arrives."""
    world.net.lose("request", source="c", path="/v1/hello", count=99)
    with pytest.raises(PeerError):
        world.join("c", world.tokens["b"])


def _name_taken(world):
    world.admit("c")
    world.net.nodes["b"].paths.spec.write_text(SPEC.format(mode="cloud_advanced", name="c"))


def _name_claimed(world):
    world.tokens["c"] = world.invite("a")
    world.net.lose("request", source="c", path="/v1/hello", count=99)
    with pytest.raises(PeerError):
        world.join("c", world.tokens["c"])
    world.net.nodes["b"].paths.spec.write_text(SPEC.format(mode="cloud_advanced", name="c"))


@cases(
    "arrange, rule, says",
    {
        "spent": (_spent, "join-spent", "already used by node c"),
        "expired": (_expired, "join-expired", "expired at 2026-01-02"),
        "cancelled": (_cancelled, "join-cancelled", "was cancelled"),
        "claimed by another": (_claimed, "join-claimed", "node c has already started to join"),
        "name of a member": (_name_taken, "join-name", "already has a member named c"),
        "name claimed": (_name_claimed, "join-name", "another node named c has started to join"),
    },
)
def test_the_inviter_says_why_and_nothing_changes(world, arrange, rule, says):
    arrange(world)
    refusal = refuse(world, "b", world.tokens["b"])
    assert (refusal.rule, says in refusal.summary()) == (rule, True)


def test_a_claim_of_a_discarded_join_is_refused_with_the_command_that_cancels_it(world):
    token = world.tokens["b"]
    world.net.lose("reply", path="/v1/join", count=99)
    with pytest.raises(PeerError):
        world.join("b", token)
    world.net.losses.clear()
    joiner.discard_pending(world.host("b"), world.spec("b"))
    refusal = refuse(world, "b", token)
    assert refusal.rule == "join-claimed"
    assert "if that join was discarded or will never finish" in refusal.remedy()
    end = f"keel mesh invite --cancel {token.invite}"
    assert f"`{end}`" in refusal.remedy()
    another = refuse(world, "b", world.invite("a"))
    assert another.rule == "join-name"
    assert f"with invite {token.invite}, and has not finished yet" in another.summary()
    assert f"`{end}`" in another.remedy()


@cases(
    "wrong_by",
    {
        "ten minutes ahead": timedelta(minutes=10),
        "ten minutes behind": timedelta(minutes=-10),
        "1970": datetime(1970, 1, 1, tzinfo=UTC) - datetime(2026, 1, 1, tzinfo=UTC),
    },
)
def test_a_wrong_clock_is_refused_with_both_times_until_it_is_corrected(world, wrong_by):
    clock = world.net.nodes["b"].clock
    clock.wrong_by = wrong_by
    refusal = refuse(world, "b", world.tokens["b"])
    assert refusal.rule == "join-clock"
    ours, theirs = world.net.clock.now(), world.net.clock.now() + wrong_by
    for moment in (ours, theirs):
        assert f"{moment:%Y-%m-%dT%H:%M}" in refusal.summary()
    (state,) = load_invites(world.host("a"))
    assert state.phase is InvitePhase.UNUSED
    clock.wrong_by = timedelta()
    begun = keys_begun(world, "b")
    world.join("b", world.tokens["b"])
    assert world.net.nodes["b"].paths.signing_key.read_bytes() == begun


def test_a_temporary_peer_is_reset_after_a_minute_without_use(world):
    """After a joiner's clock is set back, WireGuard ignores that peer until it is removed."""
    world.net.nodes["b"].clock.wrong_by = timedelta(minutes=10)
    refuse(world, "b", world.tokens["b"])
    (state,) = load_invites(world.host("a"))
    key = tunnel.temporary_peer(world.loaded("a"), state).key
    (device,) = world.net.nodes["a"].wireguard.devices.values()
    for seconds, remembered in ((50, True), (15, False)):
        world.net.clock.sleep(seconds)
        world.sync("a")
        assert (device.peers[key].latest_handshake is not None) is remembered


def keys_begun(world, name):
    paths = world.net.nodes[name].paths
    return (paths.pending_join(world.tokens[name].mesh) / "signing.key").read_bytes()


# --- refusals because of the joiner's state


def test_a_member_refuses_a_token_of_another_mesh_and_advises_to_leave(world):
    world.create("c")
    foreign = world.invite("c")
    world.join("b", world.tokens["b"])
    refusal = refuse(world, "b", foreign, by="c")
    assert refusal.rule == "other-mesh"
    assert "keel mesh leave" in refusal.remedy()


def test_an_unfinished_join_to_another_mesh_must_be_discarded_first(world):
    world.create("c")
    foreign = world.invite("c")
    world.net.lose("reply", source="b", path="/v1/join", count=99)
    with pytest.raises(PeerError):
        world.join("b", world.tokens["b"])
    world.net.losses.clear()
    refusal = refuse(world, "b", foreign, by="c")
    assert refusal.rule == "pending-join"
    assert "--discard-pending" in refusal.remedy()
    with pytest.raises(Refused, match="has an unfinished join"):
        world.create("b")
    joined = world.join("b", foreign, discard=True)
    assert joined.node.mesh == foreign.mesh


# --- joins that get no response


@cases(
    "spoil",
    {
        "secret": lambda t: record_types.replace(t, secret=Secret(bytes(32))),
        "inviter's WireGuard key": lambda t: record_types.replace(
            t, wireguard=public_of(Secret(bytes(31) + b"\x01"))
        ),
        "invite id": lambda t: record_types.replace(t, invite="00" * 16),
    },
)
def test_a_wrong_token_meets_silence_and_nothing_changes(world, spoil):
    before = [disk(world.net.nodes[name]) for name in "ab"]
    with raises(PeerError, "no-answer") as caught:
        world.join("b", spoil(world.tokens["b"]))
    for cause in ("the inviter's UDP port", "invite --list", "A join gets no answer"):
        assert cause in caught.value.remedy()
    assert [disk(world.net.nodes[name]) for name in "ab"] == before
    assert world.net.nodes["b"].wireguard.devices == {}


def test_a_token_that_was_used_long_ago_gets_no_response_and_the_hint_shows_why(world):
    """The invite and its temporary peer are deleted once the clocks say that a day has passed."""
    world.join("c", world.tokens["b"])
    world.settle()
    for name in "abc":
        world.net.nodes[name].clock.wrong_by = timedelta(hours=25)
    world.sync("a")  # learns that the other members' clocks agree
    world.sync("a")
    for name in "abc":
        world.net.nodes[name].clock.wrong_by = timedelta()
    with raises(PeerError, "no-answer") as caught:
        world.join("b", world.tokens["b"])
    assert "`keel mesh invite --list`" in caught.value.remedy()
    assert world.tokens["b"].invite not in [one.invite for one in load_invites(world.host("a"))]


def test_a_firewall_on_the_inviter_is_named_with_the_command_that_opens_it(world):
    """With ufw's defaults and an open UDP port, the handshake works but the tunnel is blocked."""
    world.net.shut.add("a")
    with raises(PeerError, "no-answer") as caught:
        world.join("b", world.tokens["b"])
    assert "a firewall on the inviter" in caught.value.remedy()
    assert "`ufw allow in on keel0`" in caught.value.remedy()
    world.net.shut.clear()
    world.join("b", world.tokens["b"])
    assert world.agree("ab")


def test_an_answer_that_the_pinned_inviter_did_not_sign_is_not_believed(world):
    other = signing_pair(Secret(bytes(32))).public
    with raises(PeerError, "answer-signature"):
        world.join("b", record_types.replace(world.tokens["b"], inviter=other))
    assert store.load(world.host("b")) is None


def test_a_bad_mac_changes_nothing(world):
    a = world.net.nodes["a"]
    before = disk(a)
    (state,) = load_invites(a.host)
    a.serve("/v1/join", state.address, _request(world, bad_mac=True))
    assert disk(a) == before


def _request(world, *, bad_mac):
    token = world.tokens["b"]
    keys = derive(
        token.secret,
        mesh=token.mesh,
        invite=token.invite,
        prefix=world.loaded("a").prefix,
    )
    pair = signing_pair(Secret(b"\x07" * 32))
    raw = seal_request(
        JoinRequest(
            mesh=token.mesh,
            invite=token.invite,
            nonce=Nonce("11" * 16),
            ed25519=pair.public,
            wireguard=public_of(Secret(b"\x08" * 32)),
            name=NodeName("x"),
            capability=Capability.NONE,
            time=world.net.clock.now(),
        ),
        keys,
        pair,
    )
    at = raw.index(bytes.fromhex("11" * 16)) + 16
    return raw[:at] + bytes([raw[at] ^ bad_mac]) + raw[at + 1 :]


# --- invites


def test_cancelling_a_claimed_invite_removes_its_claimant_permanently(world):
    world.net.lose("request", source="b", path="/v1/hello", count=99)
    with pytest.raises(PeerError):
        world.join("b", world.tokens["b"])
    _cancelled(world)
    world.settle()
    claimant = world.loaded("b").key
    assert claimant in world.loaded("a").view.removed
    assert world.loaded("b").address not in world.peers("a")
    world.net.losses.clear()
    with pytest.raises(KeelError) as caught:
        world.join("b", world.tokens["b"])
    assert getattr(caught.value, "rule", "") == "join-cancelled"
    again = world.invite("a")
    with raises(Refused, "join-key-removed") as caught:
        world.join("b", again)
    assert "keel mesh leave" in caught.value.remedy()
    world.leave("b")
    world.join("b", again)
    world.settle()
    assert sorted(m.display for m in world.loaded("a").view.members) == ["a", "b"]


def test_the_files_for_etcd_are_installed_only_after_the_admission(world):
    """The installation stops Debian's own etcd, so it must wait until the node is admitted."""
    a, installation = world.net.nodes["a"], world.net.nodes["b"].installation
    installed, handler = [], a.handler

    def watched(path, source, body):
        installed.append(installation.laid)
        return handler(path, source, body)

    a.handler = watched
    world.join("b", world.tokens["b"])
    assert (installed[0], installation.laid) == (False, True)


def test_an_invite_that_is_cancelled_during_a_join_admits_no_node(fresh):
    """The inviter holds no lock while it prepares etcd, so the operator can cancel then."""
    for name in "ab":
        fresh.node(name)
    fresh.create("a")
    token = fresh.invite("a")
    host = fresh.host("a")

    def too_late(_host, _node, _claim):
        invite_cancellation.cancel(host, fresh.spec("a"), token.invite)
        return EtcdPart(note="granted")

    fresh.net.nodes["a"].handler = lambda _path, source, body: (
        200,
        inviter.redeem_request(
            host, fresh.spec("a"), source, body, SimpleNamespace(part_for=too_late)
        ),
    )
    with pytest.raises(PeerError):
        fresh.join("b", token)
    assert store.load(fresh.host("b")) is None
    assert [member.name for member in fresh.loaded("a").view.members] == ["a"]
