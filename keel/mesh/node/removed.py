"""A node that knows that it was removed refuses all commands that need the other members.

A node that was offline during its removal never receives the record. An inviter reports the removal
when that node tries to join again. The report is not a proof, so the node discards it as soon as a
member exchanges rosters with the node.
"""

from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.remedy import Remedy, run


def refuse_removed(host: Host, node: Node) -> None:
    if node.is_removed:
        raise refusal(host)


def refusal(host: Host) -> Refused:
    has_root_key = bool(host.files.names(host.paths.roots))
    warning = "keep those files, because they may include the only copy of etcd's root key"
    return Refused(
        "node-removed",
        "this node was removed from the mesh",
        Remedy.of(
            run("keel mesh leave", "on this node"),
            "then join with a new invite. Leaving moves the keys and the state to"
            " /var/lib/keel/left and deletes nothing",
            warning if has_root_key else "",
        ),
    )
