"""Repeats a restore's requests while etcd restarts, or changes its leader."""

from collections.abc import Callable
from typing import TypeVar

from keel.mesh.etcd_errors import is_transient
from keel.ports import Clock, Deadline
from keel.results.errors import EtcdError

T = TypeVar("T")
RETRY_SECONDS = 120.0  # enough for several leader elections
PAUSE_SECONDS = 1.0


def retried(clock: Clock, call: Callable[[], T], seconds: float = RETRY_SECONDS) -> T:
    """Repeat a call that changes no key, until `seconds` after its first transient failure."""
    give_up = None
    while True:
        try:
            return call()
        except EtcdError as error:
            give_up = give_up or Deadline.after(clock, seconds)
            if not is_transient(error) or give_up.passed(clock):
                raise
        clock.sleep(PAUSE_SECONDS)
