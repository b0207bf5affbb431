"""`keel network confirm|undo`."""

from keel.cli.command_types import (
    Report,
    changes,
    changes_text,
    report,
)
from keel.cli.remove import exit_status, removal_notes
from keel.errors import Exit
from keel.mesh.lifecycle import network_change
from keel.mesh.node import spec_file
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host


@changes("keel network confirm")
def confirm(host: Host) -> Report:
    """Confirms the change that waits and goes on with it. Type it in a session that was opened
    after the change: then you know that you can still get in."""
    done = network_change.confirm(host, spec_file.read_or_recover(host))
    return report(
        "keel.network/1",
        changes_text(done.changed),
        changed=done.changed,
        notes=() if done.value is None else removal_notes(done.value),
        exit=Exit.DONE if done.value is None else exit_status(done.value),
    )


@changes("keel network undo")
def undo(host: Host) -> Report:
    """Puts the network back as it was before the change that waits. A timer does it by itself after
    120 s, and the next boot before it raises any peer."""
    done = commit_confirm.undo(host, spec_file.read_or_recover(host))
    text = "\n".join(done.changed) or "no change to the network waits"
    return report("keel.network/1", text, changed=done.changed)
