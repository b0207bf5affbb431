"""`keel mesh etcd tend`."""

from keel.cli.command_types import Report, reads, report
from keel.errors import Exit
from keel.mesh.reconcile import tend as tend_flow
from keel.mesh.reconcile.repair import retry
from keel.outcome import Result
from keel.ports import Host


@reads("keel mesh etcd tend")
def tend(host: Host) -> Report:
    """One pass over every step, with a sentence about each: credentials, bootstrap, renewal,
    revocation list, members to bring in or take out, alerts. Exit status 4 when one failed. Safe to
    cut off; never two at once."""
    steps = retry.run_with_repair(host, lambda: tend_flow.tend(host))
    rows = [{"name": step.name, "result": step.result, "text": step.text} for step in steps]
    failed = any(step.result is Result.FAILED for step in steps)
    text = "\n".join(": ".join(row.values()) for row in rows)
    exit = Exit.INCOMPLETE if failed else Exit.DONE
    return report("keel.tend/1", text, duties=rows, exit=exit)
