"""The next signer's draft is put in force only if it changes nothing but the signer."""

from keel.mesh import etcd_hooks
from keel.mesh.channel.handler_types import Handler
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcd.signer.move import HAND_OVER, HandOver, HandOverAnswer
from keel.mesh.etcdstate import files
from keel.mesh.handlers import dispatch
from keel.results.errors import PeerError, Refused
from keel.values.record_types import replace
from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.etcd.signer.move_and_replace_kit import move, signers
from tests.flow.etcd.signer.record_kit import decide
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    """a is the signer. Root 2 is trusted beside root 1, which still signs."""
    made = World(scratch)
    made.mesh("ab")
    decide(made, "a", 1, 2, 1)
    signer_record.follow(made.host("a"))
    made.timers("a", "b")
    return made


def draft(world, name, *, signs, trusts):
    roots = {number: files.load_generation(world.host("a"), number) for number in (1, 2)}
    trusted = tuple(roots[number].certificate for number in trusts)
    return signer_record.draft(world.host(name), world.loaded(name), roots[signs], roots=trusted)


def answer_with(world, name, make_record):
    """The member answers `hand-over` with this record."""
    node, handlers = world.net.nodes[name], etcd_hooks.handlers()
    handler = Handler(HandOver, lambda _request: HandOverAnswer(record=make_record()))
    handlers = replace(handlers, etcd={**handlers.etcd, HAND_OVER: handler})
    node.handler = lambda path, source, body: dispatch.receive(
        node.host, world.spec(name), handlers, path, source, body
    )


@cases(
    "name, signs, trusts",
    {
        "a root is missing": ("b", 1, (1,)),
        "another root signs": ("b", 2, (2, 1)),
        "another member is named": ("a", 1, (2, 1)),
    },
)
def test_a_draft_that_changes_more_is_refused(world, name, signs, trusts):
    before = files.load_signing_envelope(world.host("a"))
    raw = draft(world, name, signs=signs, trusts=trusts)
    answer_with(world, "b", lambda: raw)
    with raises(PeerError, "bad-answer"):
        move(world, "a", "b")
    assert files.load_signing_envelope(world.host("a")) == before
    assert signers(world, "ab") == ["a"]


def test_a_signer_that_is_found_to_be_stale_during_the_transfer_stays_the_signer(world):
    """The next signer would take the transferred ledger for complete."""

    def suspend_and_draft():
        stale_signer.suspend_signing(world.host("a"))
        return draft(world, "b", signs=1, trusts=(2, 1))

    answer_with(world, "b", suspend_and_draft)
    with raises(Refused, "holder-restored"):
        move(world, "a", "b")
    assert signers(world, "ab") == ["a"]
