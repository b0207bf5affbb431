"""Finds the members on which a rotation could not reopen etcd's connections.

`ss -K` closes nothing on some kernels, such as Raspberry Pi's. A program that stays connected there
makes no new handshake, so nothing shows before `drop-old` whether the program has the new root.
"""

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.records import SOCKETS
from keel.mesh.node.store import Node
from keel.ports import Host


class SocketsAnswer(Struct, frozen=True, kw_only=True):
    can_close: bool


def own_answer(host: Host) -> SocketsAnswer:
    return SocketsAnswer(can_close=host.machine.can_close_connections())


def gather(host: Host, node: Node) -> dict[str, bool | None]:
    """Return by name whether a member can close connections. None means that it has not said."""
    others = capable_others(node)
    replies = rpc.poll(host, node, others, Ask(), SOCKETS, SocketsAnswer)
    answers = {one.display: replies[one].can_close if one in replies else None for one in others}
    answers[node.name] = own_answer(host).can_close
    return dict(sorted(answers.items()))
