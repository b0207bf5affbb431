"""`keel mesh sync`."""

from keel.cli.command_types import Report, changes, report
from keel.mesh.node.spec_file import read_or_recover
from keel.mesh.reconcile import sync as sync_flow
from keel.mesh.reconcile.repair import retry
from keel.outcome import Incomplete
from keel.ports import Host
from keel.record_types import fields_of


@changes("keel mesh sync")
def sync(host: Host) -> Report:
    """Exchanges records with every member, ends what has expired, and puts the interface's peers
    right. keel-mesh-sync.timer does it every minute."""
    outcome = retry.run_with_repair(host, lambda: sync_flow.sync(host, read_or_recover(host)))
    value = outcome.value
    notes = (*outcome.missing, f"hint: {outcome.remedy}") if isinstance(outcome, Incomplete) else ()
    if value.reached or outcome.missing:
        reached = f"reached {', '.join(value.reached) or 'nobody'}"
    else:
        reached = "there is no other member to be asked"
    text = f"{reached}; {value.learned} new records"
    return report(
        "keel.sync/1",
        text,
        **fields_of(value),
        missing=outcome.missing,
        notes=notes,
        exit=outcome.exit,
    )
