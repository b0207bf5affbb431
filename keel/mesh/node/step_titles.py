"""The titles that people see for the steps of `keel mesh etcd tend`.

JSON and failures.json identify a step by its name, which never changes.
"""

TITLES = {
    "signer": "signing record",
    "memory": "signer catch-up",
    "credentials": "intermediate certificate",
    "claims": "unconfirmed joins",
    "renewal": "certificate renewal",
    "client-port": "server certificate",
    "revocation": "certificate revocation",
    "crl": "revocation list",
    "reset": "cluster reset",
    "birth": "bootstrap",
    "etcd": "local etcd",
    "roots": "trusted roots",
    "rotation": "root rotation",
    "served": "certificate in use",
    "superseded": "old intermediate certificates",
    "relay": "relayed certificate requests",
    "programs": "program credentials",
    "expulsion": "member removal",
    "membership": "new members",
    "replacement": "member replacement",
    "place": "joining the cluster",
    "space": "defragmentation",
    "lived": "disk age",
    "snapshot": "daily snapshot",
    "updates": "package updates",
    "recovery": "recovery files",
    "alerts": "alerts",
    "removed": "mesh membership",
}


def title_of(name: str) -> str:
    """Return a step's title in lower case. An unknown name is returned unchanged."""
    return TITLES.get(name, name)
