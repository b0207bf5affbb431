"""The records of the state directory, and their transitions."""

from datetime import timedelta
from pathlib import Path

import pytest

from keel.formats import codec
from keel.mesh.etcdstate import (
    Cluster,
    Failures,
    Marker,
    Queue,
    Queued,
    Stage,
    Wanted,
    enqueue,
    fail,
    give_up,
    mark_formed,
    marker_for,
    matches,
    mend,
    start,
)
from keel.results.errors import StateCorrupt
from keel.values.record_types import replace
from keel.values.types import EtcdClusterId, EtcdMemberId, RecordHash
from tests.etcdpki.make import NOW
from tests.etcdstate.make import F1, F2, NONCE, key

WHERE = Path("/var/lib/keel/etcd/cluster.json")
HASH = RecordHash("0" * 64)


def started(cluster=None, *, formation=F1, epoch=1, replaced=None):
    return start(
        cluster or Cluster(),
        formation=formation,
        nonce=NONCE,
        record=HASH,
        epoch=epoch,
        cluster_id=EtcdClusterId(2**63 + 1),
        replaced=replaced,
    )


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"{",
        b'{"stage":"formed"}',
        b'{"stage":"starting","formation":"0101010101010101"}',
        codec.dumps(started()).replace(b'"given_up":[]', b'"given_up":["0101010101010101"]'),
    ],
    ids=["empty", "torn", "formed without an ID", "starting without a record", "given up"],
)
def test_an_invalid_file_is_reported_as_corrupt_with_its_path(raw):
    with pytest.raises(StateCorrupt) as caught:
        codec.read_state(Cluster, WHERE, raw)
    assert str(WHERE) in caught.value.summary()


def test_unknown_fields_survive_every_transition():
    found = codec.read_state(Cluster, WHERE, b'{"attempt":0,"epoch":0,"given_up":[],"later":1}')
    assert found is not None
    for cluster in (
        started(found),
        mark_formed(started(found)),
        give_up(started(found), F1),
    ):
        assert cluster.extra == {"later": 1}


def test_a_bootstrap_is_attempt_one_and_stays_so_when_its_record_is_signed_again():
    first = started()
    again = started(first, epoch=2)
    assert (first.stage, first.attempt) == (Stage.STARTING, 1)
    assert (again.attempt, again.epoch) == (1, 2)


def test_another_formation_is_another_attempt():
    given_up = give_up(started(), F1)
    assert given_up.stage is Stage.IDLE
    assert given_up.given_up == (F1,)
    second = started(given_up, formation=F2)
    assert (second.attempt, second.epoch) == (2, 1)


def test_a_formed_cluster_stays_formed_when_a_newer_record_is_taken():
    formed = mark_formed(started())
    assert started(formed, epoch=7) == replace(formed, epoch=7)


def test_abandoning_a_formation_that_never_began_keeps_the_stage():
    assert give_up(started(), F2) == replace(started(), given_up=(F2,))
    assert give_up(give_up(Cluster(), F2), F2).given_up == (F2,)


def test_only_the_marker_of_this_formation_and_attempt_matches():
    mine = started()
    assert marker_for(Cluster()) is None
    assert marker_for(mine) == Marker(formation=F1, attempt=1)
    assert matches(marker_for(mine), mine)
    assert matches(marker_for(mine), mark_formed(mine))
    assert not matches(None, mine)
    assert not matches(marker_for(mine), Cluster())
    assert not matches(Marker(formation=F2, attempt=1), mine)
    assert not matches(Marker(formation=F1, attempt=2), mine)


def queued(name, what=Wanted.ENROL, why="the signer is silent"):
    return Queued(what=what, subject=key(name), since=NOW, why=why)


def test_a_request_that_is_queued_again_keeps_its_position_and_its_time():
    queue = enqueue(enqueue(Queue(), queued("b")), queued("c"))
    later = replace(queued("b"), since=NOW + timedelta(hours=1), why="no window")
    again = enqueue(queue, later)
    assert again.entries == (replace(queued("b"), why="no window"), queued("c"))


def test_a_repeated_failure_keeps_its_start_time_until_it_is_cleared():
    def noted(failures, hours):
        return fail(
            failures,
            code="leaf-renewal",
            subject="web-1",
            text="the disk is full",
            remedy="make room",
            now=NOW + timedelta(hours=hours),
        )

    twice = noted(noted(Failures(), 0), 5)
    [one] = twice.entries
    assert (one.since, one.last) == (NOW, NOW + timedelta(hours=5))
    assert mend(twice, code="leaf-renewal", subject="web-2") == twice
    assert mend(twice, code="leaf-renewal", subject="web-1") == Failures()


@pytest.mark.parametrize("before", [started(), mark_formed(started())], ids=["starting", "formed"])
def test_replacing_a_member_starts_a_new_attempt_only_once(before):
    """The old data stops matching. Another record for the same replacement keeps the attempt."""
    fresh = started(before, epoch=2, replaced=EtcdMemberId(7))
    assert (fresh.stage, fresh.attempt, fresh.replaced) == (Stage.STARTING, before.attempt + 1, 7)
    assert not matches(marker_for(before), fresh)
    again = started(fresh, epoch=3, replaced=EtcdMemberId(7))
    assert (again.attempt, again.replaced, again.epoch) == (fresh.attempt, 7, 3)
    assert started(again, epoch=4).attempt == fresh.attempt
    formed = started(mark_formed(again), epoch=5, replaced=EtcdMemberId(7))
    assert (formed.stage, formed.attempt) == (Stage.FORMED, fresh.attempt)
    assert give_up(again, F1).replaced == 7
