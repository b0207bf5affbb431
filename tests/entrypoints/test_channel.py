"""The channel's watch for dead TCP connections, and its loop for the path finder."""

import logging
import threading

from keel.entrypoints.channel import repeat, watch
from keel.results.errors import DeadlinePassed
from keel.system.dead_tcp import Connection

ONE = Connection(local="[fd00::1]:35568", remote="[fd00::2]:2380")


def test_dead_connections_are_closed_while_the_channel_serves(caplog):
    """A failed check stops neither the watch nor the service, and is logged once."""
    done = threading.Event()
    serving = threading.Thread(target=done.wait, daemon=True)
    looks = 0

    def look():
        nonlocal looks
        looks += 1
        if looks <= 2:
            raise DeadlinePassed("ss", "the kernel")
        done.set()
        serving.join()
        return (ONE,)

    serving.start()
    with caplog.at_level(logging.INFO):
        watch(serving, look, every=0.0)
    assert looks == 3
    first, second = caplog.messages
    assert first.startswith("Cannot check for dead etcd connections: ss timed out")
    assert second == "Closed a dead etcd connection with [fd00::2]:2380."


def test_paths_are_checked_while_the_channel_serves(caplog):
    """Each series of failures is logged once."""
    done = threading.Event()
    serving = threading.Thread(target=done.wait, daemon=True)
    failures = [True, True, False, True]

    def check():
        if not failures:
            done.set()
            serving.join()
        elif failures.pop(0):
            raise DeadlinePassed("wg", "the kernel")

    serving.start()
    repeat(serving, "search for paths to the members", check, every=0.0)
    assert failures == []
    assert len(caplog.messages) == 2
    assert caplog.messages[0].startswith("Cannot search for paths to the members: wg timed out")


def test_the_search_for_paths_continues_after_a_bug(caplog):
    done = threading.Event()
    serving = threading.Thread(target=done.wait, daemon=True)
    errors = [KeyError("one"), KeyError("two")]

    def check():
        if errors:
            raise errors.pop()
        done.set()
        serving.join()

    serving.start()
    repeat(serving, "search for paths to the members", check, every=0.0)
    assert done.is_set()
    (record,) = caplog.records
    assert record.exc_info[0] is KeyError
