"""The commands `keel mesh status` and `keel mesh etcd status`."""

import contextlib
import gc
from collections.abc import Iterator
from pathlib import Path

from keel.cli import status_details
from keel.cli.command_types import (
    Answer,
    Line,
    Report,
    Span,
    absolute,
    argument,
    either,
    flag,
    lines_report,
    reads,
)
from keel.cli.status_text import status_lines
from keel.formats import codec
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding import readiness
from keel.mesh.monitoring.deciding.status_document import ClusterStatus, Status, summarize, to_json
from keel.mesh.monitoring.deciding.verdict import Health
from keel.mesh.monitoring.observing import status as status_flow
from keel.mesh.node import self_record, spec_file
from keel.mesh.reconcile import spec_plan
from keel.ports import Host, attempts
from keel.results.errors import Exit, UsageError
from keel.values.record_types import replace

WATCH_SECONDS = 5.0
WAIT_PAUSE_SECONDS = 2.0


@reads(
    "keel mesh status --check",
    flag("--long", "also show addresses, IDs, clocks, etcd's members, and hints for rare cases"),
    either(
        flag("--check", "exit with status 1 if there is any warning, or the verdict is critical"),
        flag("--watch", f"refresh the status every {WATCH_SECONDS:g} seconds, until Ctrl-C"),
        argument("--wait", "TIME", "first wait until the mesh is ready, for at most TIME"),
    ),
    argument("--html", "FILE", "also write the status to FILE as a web page", type=absolute),
)
def status(
    host: Host,
    *,
    check: bool,
    long: bool = False,
    watch: bool = False,
    wait: str | None = None,
    html: Path | None = None,
) -> Answer:
    """Show whether the mesh and etcd are working, the state of each member, and all warnings.

    The first line says whether etcd takes writes, how many more members can fail before writes
    stop, whether all is well, and how many members are up.

    keel contacts every other member. A member is "up" if it responds. A member that does not
    respond is "suspect" at first, and "down" when no packet has arrived from it for 45 seconds.
    A silent member is "unreachable" if it may be running, for example because its relay is down.
    PATH is "direct", or "via NAME" if the member NAME relays the packets. RTT is the round trip
    time. ROLE is the member's role in etcd, and "signer" marks the member that signs certificates.

    With --long, HEARD is the age of the member's last packet, and CLOCK is how far the member's
    clock is ahead of this node's clock.

    Each problem is shown once, with its consequences and a hint that says what to do. The manual
    explains the codes in parentheses in /usr/share/doc/keel/docs/trouble.md. Advice concerns a mesh
    that works, and does not change the verdict.

    With --wait, the mesh is ready when all members are connected, and every member that can run
    etcd serves as a voter. A member that neither votes nor relays may be off. The exit status is 4
    if the mesh is not ready in time.
    """
    if watch and html:
        raise UsageError("--html cannot be combined with --watch")
    if watch:
        return _watch(host, long=long)
    found = collect_status(host) if wait is None else _wait(host, wait)
    # A node without etcd has no warning of its own when the cluster has lost its leader.
    has_fault = bool(found.warnings) or found.verdict.health is Health.CRITICAL
    exit = Exit.DIFFERS if check and has_fault else Exit.DONE
    result = lines_report(status_lines(found, long=long), to_json(found), exit=exit)
    if wait is not None and (awaited := readiness.awaited(found)):
        copies = (copy.text for copy in found.etcd.data_copies)
        notes = (f"timed out while waiting for {awaited}", *copies)
        result = replace(result, notes=notes, exit=Exit.INCOMPLETE)
    if html is None:
        return result
    from keel.cli.page import html as page  # jinja2 is slow to load.

    page.write(host, found, html)
    return replace(result, notes=(*result.notes, f"wrote the page to {html}"))


def _wait(host: Host, time: str) -> Status:
    """Return the first status in which the mesh is ready, or else the last status."""
    from keel.cli.invite import parse_life  # Slow to import.

    seconds = parse_life(time, "--wait").total_seconds()
    for _ in attempts(host.clock, seconds, pause=WAIT_PAUSE_SECONDS):
        found = collect_status(host)
        awaited = readiness.awaited(found)
        if awaited is None:
            break
        copies = found.etcd.data_copies
        host.console.waiting(copies[0].text if copies else f"Waiting for {awaited}")
        gc.collect()  # keel.__main__ disables the automatic collection.
    return found


def _watch(host: Host, *, long: bool) -> Iterator[Report]:
    with contextlib.suppress(KeyboardInterrupt):
        while True:
            found = collect_status(host)
            updated = f"Updated at {codec.time_text(host.clock.now())}. Press Ctrl-C to stop."
            verdict, *rest = status_lines(found, long=long)
            lines: list[Line] = [verdict, (Span(updated),), *rest]
            yield replace(lines_report(lines, to_json(found)), redraws=True)
            gc.collect()  # keel.__main__ disables the automatic collection.
            host.clock.sleep(WATCH_SECONDS)


@reads("keel mesh etcd status --json")
def etcd_status(host: Host) -> Report:
    """Show the state of the etcd cluster and of this node's certificates.

    The output has the role and health of each etcd member, the leader, and the fault tolerance,
    which is the number of members that can still fail before writes stop. That number counts the
    paths between the voters, and the members that relay for them. The output also shows when each
    certificate expires, and any work that is waiting or has failed.

    A member is "silent" if its node does not respond. It is "not serving" if the node responds, but
    its etcd is stopped, has no leader or has corrupt data.

    This command also works while etcd is down. For warnings and hints, run `keel mesh status`.
    """
    found = collect_status(host)
    text = "\n\n".join(status_details.cluster_paragraphs(found))
    cluster = ClusterStatus(etcd=found.etcd, rotation=found.rotation, warnings=found.warnings)
    return Report(text=text, document=to_json(cluster))


def collect_status(host: Host) -> Status:
    spec = spec_file.load(host)
    state = State(host, spec=spec)
    mesh, etcd = status_flow.collect_all(state)
    mesh = spec_plan.with_unapplied(state, mesh, etcd)
    # A member accepts two connections from this node. A repeated status must not keep both.
    host.channel.close()
    capability = self_record.own_capability(host, spec)
    return summarize(spec, mesh, etcd, capability, host.clock.now())
