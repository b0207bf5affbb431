"""`keel mesh sync`, and the report of a pass, which the worker also logs."""

from keel.cli.command_types import Report, changes, report
from keel.mesh.node.spec_file import read_or_recover
from keel.mesh.reconcile import sync as sync_flow
from keel.mesh.reconcile.repair import retry
from keel.mesh.reconcile.sync import Synced
from keel.outcome import Done, Incomplete
from keel.ports import Host
from keel.record_types import fields_of, replace


@changes("keel mesh sync")
def sync(host: Host) -> Report:
    """Synchronize this node with the other members of the mesh now.

    The command exchanges the list of members with every other member, updates the WireGuard peers
    and closes expired invites. keel-mesh-sync.timer runs the same command every minute.

    The exit status is 4 if the exchange with a member has failed.
    """
    outcome = retry.run_with_repair(host, lambda: sync_flow.sync(host, read_or_recover(host)))
    return report_pass(outcome)


def report_pass(outcome: Done[Synced] | Incomplete[Synced]) -> Report:
    """Report a pass. The pass was idle if every member responded and no member had news."""
    notes = (*outcome.missing, f"hint: {outcome.remedy}") if isinstance(outcome, Incomplete) else ()
    result = report(
        "keel.sync/1",
        _describe(outcome),
        **fields_of(outcome.value),
        missing=outcome.missing,
        notes=notes,
        exit=outcome.exit,
    )
    return replace(result, idle=isinstance(outcome, Done) and not outcome.changed)


def _describe(outcome: Done[Synced] | Incomplete[Synced]) -> str:
    synced = outcome.value
    if synced.reached:
        received = sync_flow.describe_received(synced.learned)
        return f"Synchronized with {', '.join(synced.reached)}. {received}"
    if outcome.missing:
        return "Could not synchronize with any member."
    return "There is no other member to synchronize with."
