"""The command `keel mesh rotate-key`."""

from keel.cli.command_types import Report, changes, report
from keel.mesh.lifecycle import rekey
from keel.mesh.node import spec_file
from keel.ports import Host
from keel.results.outcome import Incomplete
from keel.values.record_types import fields_of

NEW_BACKUP = (
    "hint: if you back up this machine's disk, create a new backup. A disk that is restored from an"
    " older backup has the old key, and cannot connect to the mesh"
)


@changes("keel mesh rotate-key")
def rotate_key(host: Host) -> Report:
    """Replace this node's WireGuard key, and erase the old key.

    The node keeps its name, its address and its place in etcd. Its connections in the mesh pause
    for about two seconds. Every member must be online, and this node must have no open invite.

    The command does not replace the key with which this node signs its messages. If the node's disk
    was stolen or copied, remove the node from the mesh instead.

    The exit status is 4 if the rotation has begun but is not finished. The sync timer continues the
    rotation, and so does running the command again.
    """
    outcome = rekey.rotate(host, spec_file.load(host))
    name = outcome.value.name
    if isinstance(outcome, Incomplete):
        text = f"The rotation of the WireGuard key of {name} is not finished: {outcome.missing[0]}."
        hint = f"hint: {outcome.remedy}"
    else:
        text = f"Replaced the WireGuard key of {name}, and erased the old key."
        hint = NEW_BACKUP
    return report(
        "keel.rotate-key/1",
        text,
        **fields_of(outcome.value),
        missing=outcome.missing,
        notes=(hint,),
        exit=outcome.exit,
    )
