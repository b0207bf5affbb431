"""What a stolen member can do with its reports about paths, and as a relay."""

from functools import partial

from keel.formats import codec
from keel.mesh.channel import messages
from keel.mesh.channel.exchange import ETCD_PATH
from keel.mesh.membership.records import HEALTH, REACH
from keel.mesh.membership.trust_store import with_block
from keel.mesh.node import store
from keel.mesh.reach import address_book
from keel.mesh.reach.messages import MemberPath, PathKind, ReachAnswer
from keel.values.types import Endpoint
from tests.fakes.clock import START
from tests.flow.network.paths_kit import connected, mesh_behind_nat, path, paths, sync_all

ELSEWHERE = "192.0.2.9:53"


def lie(world, liar, *, about, endpoint):
    """From here on, the liar answers `reach` with this endpoint."""
    node = world.net.nodes[liar]
    claim = MemberPath(
        member=world.loaded(about).key, kind=PathKind.DIRECT, endpoint=Endpoint.parse(endpoint)
    )
    node.handler = partial(_answer, world, liar, ReachAnswer(paths=(claim,)), node.handler)


def _answer(world, liar, answer, honest, route, source, body):
    node = world.loaded(liar)
    sender = node.view.by_address(source).key
    message = messages.authenticate(body, mesh=node.mesh, sender=sender, me=node.key)
    if route != ETCD_PATH or message.kind not in (REACH, HEALTH):
        return honest(route, source, body)
    if message.kind == HEALTH:
        answer = {"paths": answer}
    now = world.net.clock.now()
    return 200, messages.answer(message, body, answer, pair=node.identity.signing, now=now)


def tried(world, name):
    done = world.net.nodes[name].effects.done
    return {effect.split()[-1] for effect in done if effect.startswith("wg endpoint")}


def test_a_false_hint_is_tried_only_for_a_member_without_a_direct_path(tmp_path):
    world = mesh_behind_nat(tmp_path, None, "abc", "")
    lie(world, "a", about="c", endpoint=ELSEWHERE)
    world.sync("b")
    world.find_paths(seconds=60)
    assert tried(world, "b") == set()
    world.net.cut("b", "c")
    world.find_paths(seconds=60)
    assert ELSEWHERE in tried(world, "b")
    assert paths(world, "b", "c") == "through a"


def test_a_hint_cannot_point_at_this_node_or_into_the_mesh(tmp_path):
    world = mesh_behind_nat(tmp_path, "random")
    inside = f"[{world.loaded('a').address}]:4780"
    special = ("127.0.0.1:22", "[::ffff:127.0.0.1]:22", "[fe80::1]:1", "255.255.255.255:1")
    for endpoint in (*special, inside, "245.0.32.3:51820", ELSEWHERE):
        lie(world, "a", about="c", endpoint=endpoint)
        world.sync("b")
        seen = codec.to_json(address_book.load(world.host("b")).of(world.loaded("c").key).seen)
        assert list(seen.values()) == ([ELSEWHERE] if endpoint == ELSEWHERE else [])


def test_a_removed_member_cannot_use_a_relay(tmp_path):
    """b has not heard of the removal, and still has a peer for c."""
    world = mesh_behind_nat(tmp_path, "random")
    world.find_paths()
    assert connected(world, "c", "b")
    world.net.shut.add("b")
    world.remove("a", "c")
    world.confirm("a")
    world.find_paths()
    assert world.loaded("c").address in world.peers("b")
    assert not connected(world, "c", "b")


def test_a_blocked_member_is_not_used_as_a_relay(tmp_path):
    world = mesh_behind_nat(tmp_path, "random", "ad")
    sync_all(world)
    world.find_paths()
    assert paths(world, "b", "c") == "through a"
    trust = with_block(world.loaded("b").trust, world.loaded("a").key, why="", now=START)
    store.save_trust(world.host("b"), trust)
    world.sync("b")
    world.find_paths(seconds=40)
    assert path(world, "b", "c") == "through d"
    assert world.loaded("a").key not in address_book.load(world.host("b")).members
