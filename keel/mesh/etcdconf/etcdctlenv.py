"""`keel mesh etcd env`: what etcdctl needs to speak to this node's own etcd."""

from keel.errors import Refused
from keel.mesh.etcdstate import files
from keel.mesh.node import store
from keel.ports import Host
from keel.ports.etcdids import client_url
from keel.types import LOCALHOST


def environment(host: Host) -> dict[str, str]:
    store.require(host)
    leaves = files.load_leaves(host)
    if leaves is None:
        raise Refused(
            "no-certificate",
            "this node has no certificate for etcd yet",
            "`keel mesh etcd tend` issues it, or says what it waits for; then run this again",
        )
    credential = str(host.paths.client_credential(leaves.number))  # certificate and key in one file
    return {
        "ETCDCTL_API": "3",
        "ETCDCTL_ENDPOINTS": client_url(LOCALHOST),
        "ETCDCTL_CACERT": str(host.paths.etcd_trust),
        "ETCDCTL_CERT": credential,
        "ETCDCTL_KEY": credential,
    }
