"""The table of all commands.

Imports are most of what a short command costs, so only the module of the typed command is loaded.
That is why `status`, `sync` and `tend`, which run all day, each have a module to themselves.
"""

from importlib import import_module

from keel.cli.command_types import Entry, Group


def _entry(name: str, target: str, summary: str) -> Entry:
    module, function = target.rsplit(".", 1)
    return Entry(name, summary, lambda: getattr(import_module(f"keel.cli.{module}"), function))


TRUST = Group(
    name="trust",
    summary="which members' operators this node obeys",
    description="A trust root may ask this node for acts, such as revoking. It decides nothing "
    "about who is a member.",
    children=(
        _entry("list", "trust.trust_list", "show which members are trust roots here"),
        _entry("add", "trust.trust_add", "make a member a trust root of this node"),
        _entry("drop", "trust.trust_drop", "take a trust root back"),
    ),
)

BACKUP = Group(
    name="backup",
    summary="snapshots of the cluster's data",
    description="Every member with an etcd takes a snapshot a day, in turn, keeps as many as the "
    "spec says below /var/lib/keel/snapshots, the newest in any case, and copies each "
    "to where the spec says.",
    children=(
        _entry("now", "etcd.backup.now", "take, check and copy a snapshot of this member's etcd"),
        _entry(
            "list", "etcd.backup.list_snapshots", "the snapshots on this node, the newest first"
        ),
        _entry("copy", "etcd.backup.copy", "copy the newest snapshot to the places that lack it"),
        _entry("key", "etcd.backup.key", "make a key to encrypt copies to"),
        _entry("open", "etcd.backup.decrypt", "decrypt a copy"),
    ),
)

ETCD = Group(
    name="etcd",
    summary="the etcd cluster that lives on the mesh",
    description="An etcd cluster over the overlay, started when the third capable node joins.",
    children=(
        _entry("status", "status.etcd_status", "show the state of the etcd cluster"),
        _entry("env", "etcd.upkeep.env", "print what etcdctl needs on this node"),
        _entry("tend", "etcd.tend.tend", "do now what the timer does every five minutes"),
        _entry("restart", "etcd.upkeep.restart", "restart etcd here when all other voters agree"),
        _entry("alert", "etcd.upkeep.alert", "send pending alerts to the monitor's channels"),
        _entry("leader", "etcd.upkeep.leader", "let another voter lead the cluster"),
        _entry(
            "defrag", "etcd.upkeep.defrag", "free the space in etcd's databases, also of a full one"
        ),
        _entry("credentials", "etcd.credentials.credentials", "etcd certificates for programs"),
        _entry("signer", "etcd.signer.signer", "show, back up, move or replace the signer"),
        BACKUP,
        _entry("restore", "etcd.restore.restore", "restore the cluster's keys from a snapshot"),
        _entry("compare", "etcd.restore.compare", "show the keys that differ on another member"),
        _entry(
            "reset", "etcd.reset.reset", "start a new cluster when most voters are gone for good"
        ),
        _entry(
            "form", "etcd.form.form", "form the cluster by hand, or bring ready members into it"
        ),
        _entry("rotate-ca", "etcd.rotation.rotate_ca", "replace the root of etcd's certificates"),
        _entry(
            "replace-ca-now",
            "etcd.rotation.replace_ca_now",
            "replace a root whose key was stolen, or when all certificates have ended",
        ),
        _entry("upgrade", "etcd.upgrade.upgrade", "upgrade etcd here while the others serve"),
        _entry("recover", "etcd.upkeep.recover", "rejoin the cluster after losing etcd's data"),
    ),
)

MESH = Group(
    name="mesh",
    summary="this node's mesh: create, join, look, leave",
    description="A mesh of servers over WireGuard with one signed roster, and etcd on it.",
    children=(
        _entry("create", "mesh.create", "make a mesh with this node as its first member"),
        _entry("invite", "invite.invite", "print a token that lets one new node in"),
        _entry("join", "mesh.join", "join a mesh, with a token from `keel mesh invite`"),
        _entry("leave", "mesh.leave", "take this node out of its mesh"),
        _entry("remove", "remove.remove", "take a member out of the mesh"),
        _entry("status", "status.status", "show the state of the mesh and its etcd cluster"),
        _entry("log", "mesh.log", "what was done to this mesh, when, where and by which command"),
        _entry("sync", "sync.sync", "exchange rosters with the other members now"),
        _entry("up", "mesh.up", "bring up the interface, its peers and the firewall"),
        _entry("doctor", "mesh.doctor", "say whether this node's clock lets it sign"),
        TRUST,
        ETCD,
    ),
)

NETWORK = Group(
    name="network",
    summary="confirm or undo a change to the network",
    description="A change to the network (a peer removed; port, MTU or endpoints) is undone by "
    "itself after 120 s unless most members answer as before, or it is confirmed "
    "here.",
    children=(
        _entry("confirm", "network.confirm", "keep the pending change, and finish it"),
        _entry("undo", "network.undo", "undo the pending change now"),
    ),
)

SPEC = Group(
    name="spec",
    summary="what the operator wants of this node",
    description="Show, check or apply /etc/keel/spec.yaml, which keel.spec(5) describes.",
    children=(
        _entry("show", "spec.show", "print the spec with every default filled in"),
        _entry("check", "spec.check", "say whether the spec is valid"),
        _entry("apply", "spec.apply", "make this node what the spec says"),
    ),
)

TREE = Group(
    name="keel",
    summary="a private mesh of Debian servers with an etcd cluster",
    description="keel runs a private mesh of Debian servers over WireGuard and, from the third "
    "capable server on, a highly available etcd cluster over it.",
    children=(
        MESH,
        NETWORK,
        SPEC,
        _entry("diff", "spec.diff", "show where this node differs from its spec"),
    ),
)
