"""The commands `keel network confirm|undo`."""

from keel.cli.command_types import Report, changes, report
from keel.cli.remove import exit_status, removal_notes, removal_text
from keel.mesh.lifecycle import network_change
from keel.mesh.node import pending_change, spec_file, store
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host


@changes("keel network confirm")
def confirm(host: Host) -> Report:
    """Confirm the pending network change, so that it is not undone.

    `keel mesh remove` and `keel spec apply` ask for this confirmation if keel cannot verify the
    change automatically. Open a new SSH session and run the command there. That proves that you can
    still log in.

    If the change is the removal of a member, the command also finishes that removal. As with
    `keel mesh remove`, exit status 6 means that the member is only blocked on this node.
    """
    done = network_change.confirm(host, spec_file.read_or_recover(host))
    removed = done.value
    if removed is None:
        return report("keel.network/1", "Confirmed the new network settings.", changed=done.changed)
    return report(
        "keel.network/1",
        removal_text(removed, changed=True),
        changed=done.changed,
        notes=removal_notes(removed),
        exit=exit_status(removed),
    )


@changes("keel network undo")
def undo(host: Host) -> Report:
    """Undo the pending network change immediately.

    A pending change is the removal of a member, or a new port, MTU, endpoint, IPv4 range or list
    of bridges, that is not confirmed yet. keel undoes such a change automatically after 120
    seconds, or at the next boot.
    """
    spec = spec_file.read_or_recover(host)
    # A change whose file is damaged is undone too, but cannot be described.
    pending = store.load_optional(host, pending_change.PendingChange, host.paths.pending_change)
    what = pending_change.describe(pending) if pending else "the pending network change"
    done = commit_confirm.undo(host, spec)
    text = f"Undid {what}." if done.changed else "Nothing to do: no network change is pending."
    return report("keel.network/1", text, changed=done.changed)
