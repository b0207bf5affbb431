"""The queue of requests that could not be served yet."""

from keel.mesh.etcdstate import Queue, Queued, Wanted, dequeue, tried
from tests.etcdpki.make import NOW
from tests.etcdstate.make import key


def queued(name, what=Wanted.LEARNER):
    return Queued(what=what, subject=key(name), since=NOW, why="it was not asked yet")


QUEUE = Queue(entries=(queued("b"), queued("c"), queued("c", Wanted.ENROL)))


def test_a_failed_attempt_is_counted_for_its_request_alone():
    first, *others = tried(QUEUE, queued("b"), NOW, "no answer").entries
    assert (first.attempts, first.last_try, first.why) == (1, NOW, "no answer")
    assert tuple(others) == QUEUE.entries[1:]


def test_only_the_served_request_leaves_the_queue():
    left = dequeue(QUEUE, Wanted.LEARNER, key("c"))
    assert left.entries == (queued("b"), queued("c", Wanted.ENROL))
    assert dequeue(QUEUE, Wanted.ENROL, key("b")) == QUEUE
