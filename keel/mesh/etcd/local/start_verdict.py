"""The start guard's last refusal, from which the status and the tend explain a stopped etcd.

The file exists from a refusal until the guard allows a start. No other code derives the reason.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from keel.mesh.node import store
from keel.ports import Host, UnitState
from keel.results import rule_names
from keel.results.errors import DiskTrouble, KeelError
from keel.values.record_types import StateRecord

WAITS = (rule_names.START_ALONE, rule_names.START_CLONE_CHECK)


class StartVerdict(StateRecord, frozen=True, kw_only=True):
    """/run/keel/start-verdict.json."""

    rule: str
    text: str
    remedy: str
    only_waits: bool  # The reason is another machine, and nothing on this node needs a repair.


@contextmanager
def publishing(host: Host) -> Iterator[None]:
    """Enclose the guard's checks."""
    path = host.paths.start_verdict
    try:
        yield
    except KeelError as error:
        verdict = StartVerdict(
            rule=error.rule,
            text=error.summary(),
            remedy=error.remedy(),
            only_waits=error.rule in WAITS,
        )
        store.save_optional(host, path, verdict)
        raise
    with suppress(DiskTrouble):  # The cluster may need this start.
        host.files.remove(path)


def load(host: Host, unit: UnitState) -> StartVerdict | None:
    """Return the verdict while systemd repeats the start."""
    if unit.main_pid or unit.active == "inactive":
        return None
    return store.load_optional(host, StartVerdict, host.paths.start_verdict)
