"""Whatever a member answers to a sync, the other members keep their members and their peers."""

from keel.mesh.channel import messages
from keel.mesh.channel.exchange import RosterAnswer
from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.roster import offered
from tests.cases import cases
from tests.factories_mesh import Mesh, forged
from tests.flow.arranged import given
from tests.flow.network.pending_change_kit import three_members

world = given(three_members)


def removal_of_b(world, *, by):
    node, now = world.loaded(by), world.net.clock.now()
    subject, nonce = world.loaded("b").key, world.host(by).nonce()
    pair = node.identity.signing
    return dsse.encode(record_builder.new_removal(node.roster, pair, subject, now=now, nonce=nonce))


@cases(
    "lie",
    {
        "an empty roster": lambda world: {},
        "a short roster": lambda world: {"have": offered(world.loaded("c").roster)[:1]},
        "records that it never sends": lambda world: {"have": ("0" * 64,)},
        "another mesh": lambda world: {"records": (Mesh().genesis_raw, Mesh().removal("f", "b"))},
        "a forged removal": lambda world: {"records": (forged(removal_of_b(world, by="a")),)},
        "a removal without a right": lambda world: {"records": (removal_of_b(world, by="c"),)},
        "garbage": lambda world: {"records": (b"", b"{}", b"\xff")},
    },
)
def test_no_answer_removes_a_member(world, lie):
    answer = RosterAnswer(digest="0" * 32, **lie(world))
    pair = world.loaded("c").identity.signing

    def answer_falsely(path, source, raw):
        message = dsse.reopen(messages.Message, raw)
        return 200, messages.answer(message, raw, answer, pair=pair, now=world.net.clock.now())

    world.net.nodes["c"].handler = answer_falsely
    before = world.loaded("a").view, world.peers("a")
    assert world.sync("a").value.reached == ("b", "c")
    assert (world.loaded("a").view, world.peers("a")) == before
