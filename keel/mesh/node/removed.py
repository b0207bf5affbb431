"""A node that knows that it was removed refuses whatever needs the other members.

If it was off at the time, nobody sends it the record, but an inviter tells it when it tries to join
again. That is no proof, so it is forgotten as soon as a member exchanges rosters with it.
"""

from keel.errors import Refused
from keel.mesh.node.store import Node
from keel.ports import Host


def refuse_removed(host: Host, node: Node) -> None:
    if node.is_removed:
        raise refusal(host)


def refusal(host: Host) -> Refused:
    signs = bool(host.files.names(host.paths.roots))
    key = "; the key of etcd's root is among them, perhaps the only copy: keep it" if signs else ""
    return Refused(
        "node-removed",
        "this node was removed from the mesh: no member hears or answers it",
        f"`keel mesh leave` here moves its keys and state below /var/lib/keel/left and deletes"
        f" nothing{key}; then it can join with a new invite",
    )
