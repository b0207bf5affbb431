"""The arguments that keel's public modules need, for programs that run on a member.

docs/python.md lists the public modules and has an example. Reading keel's state needs root.
"""

import sys
from pathlib import Path

from keel.entrypoints.composition_root import compose, newest_client_files
from keel.mesh.etcdclient import ClientFiles
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.invite.token import Token, parse_token
from keel.mesh.lifecycle.joiner import Joined
from keel.mesh.membership.members import Member
from keel.mesh.node import spec_file, store
from keel.mesh.node.store import Identity, Node
from keel.places.paths import Paths
from keel.ports import Host
from keel.results.errors import KeelError
from keel.spec.model import Spec

__all__ = [
    "local_host",
    "load_spec",
    "load_node",
    "client_files",
    "parse_token",
    "inviter_of",
    "EtcdPart",
    "Host",
    "Identity",
    "Joined",
    "KeelError",
    "Member",
    "Node",
    "Spec",
    "Token",
]


def local_host(root: Path = Path("/")) -> Host:
    """Return this machine, with keel's files below `root`. Progress goes to standard error."""
    return compose(verbose=False, stderr=sys.stderr, paths=Paths(Path(root)))


def load_spec(host: Host) -> Spec:
    """Return the settings in /etc/keel/spec.yaml, with the defaults filled in."""
    return spec_file.load(host)


def load_node(host: Host) -> Node:
    """Return this node's keys and its view of the mesh. Raises KeelError outside a mesh."""
    return store.require(host)


def client_files(host: Host) -> ClientFiles:
    """Return keel's own certificates for etcd. keel renews them, so do not cache the result."""
    return newest_client_files(host)


def inviter_of(node: Node, token: Token) -> Member | None:
    """Return the member that created the token, or None if that node is not in the mesh."""
    return node.view.by_key(token.inviter)
