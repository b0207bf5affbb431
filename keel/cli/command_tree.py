"""The table of all commands, with the summaries that --help lists.

Imports take most of the time of a short command, so only the module of the given command is loaded.
For the same reason `status`, `sync` and `tend`, which run all day, each have a separate module.
"""

from importlib import import_module

from keel.cli.command_types import Entry, Group
from keel.cli.help_text import SPECIAL_CASES, GroupWithHeadings


def _entry(name: str, target: str, summary: str) -> Entry:
    """`target` names the command's function, relative to keel.cli."""
    module, function = target.rsplit(".", 1)
    return Entry(name, summary, lambda: getattr(import_module(f"keel.cli.{module}"), function))


TRUST = Group(
    name="trust",
    summary="manage the members that this node trusts",
    description="Manage this node's trust roots. A trust root is another member that may set up "
    "etcd on this node, or give this node a new root certificate for etcd."
    "\n\n"
    "A new node trusts the member that invited it. Two members that have added each other as "
    "trust roots may also remove each other from the mesh.",
    children=(
        _entry("list", "trust.trust_list", "show which members are trust roots of this node"),
        _entry("add", "trust.trust_add", "make a member a trust root of this node"),
        _entry("drop", "trust.trust_drop", "stop trusting a member; it stays in the mesh"),
    ),
)

BACKUP = Group(
    name="backup",
    summary="take, list, copy or decrypt snapshots of etcd's data",
    description="Take, list, copy or decrypt snapshots of etcd's data."
    "\n\n"
    "Every member of the etcd cluster takes one snapshot a day automatically, and stores it in "
    "/var/lib/keel/snapshots. The section `backup` of /etc/keel/spec.yaml sets how many snapshots "
    "are kept and where they are copied. The newest snapshot is always kept. The copies are "
    "encrypted to the mesh's recovery key, or to backup.recipient if that is set."
    "\n\n"
    "To restore a snapshot, run `keel mesh etcd restore`.",
    children=(
        _entry("now", "etcd.backup.now", "take a snapshot, verify it and copy it"),
        _entry("list", "etcd.backup.list_snapshots", "list this node's snapshots, newest first"),
        _entry("copy", "etcd.backup.copy", "copy the newest snapshot to destinations that lack it"),
        _entry("open", "etcd.backup.decrypt", "decrypt an encrypted copy"),
    ),
)

ETCD = GroupWithHeadings(
    name="etcd",
    summary="manage the etcd cluster inside the mesh",
    description="Manage the etcd cluster inside the mesh."
    "\n\n"
    "The cluster starts automatically when three members can run etcd. Members that join later are "
    "added automatically, too. A timer on each member renews the certificates and takes daily "
    "snapshots."
    "\n\n"
    "The signer is the one member that has the key of etcd's root certificate. Voters are the "
    "members of the cluster that elect its leader. etcd works while more than half of the voters "
    "are running and connected.",
    headings={
        "status": "everyday commands",
        "restart": "maintenance",
        "signer": "certificate authority",
        "restore": "recovery",
        "form": SPECIAL_CASES,
    },
    children=(
        _entry("status", "status.etcd_status", "show the cluster's members, leader and health"),
        _entry("env", "etcd.upkeep.env", "print the environment variables for etcdctl"),
        _entry(
            "credentials",
            "etcd.credentials.credentials",
            "create, list or revoke certificates for your programs",
        ),
        BACKUP,
        _entry("alert", "etcd.upkeep.alert", "send pending alerts, or test the alert channels"),
        _entry("restart", "etcd.upkeep.restart", "restart etcd on this node when that is safe"),
        _entry("upgrade", "etcd.upgrade.upgrade", "install a newer etcd package on this node"),
        _entry("leader", "etcd.upkeep.leader", "transfer the leadership to another voter"),
        _entry(
            "defrag", "etcd.upkeep.defrag", "free disk space in etcd, or repair a full database"
        ),
        _entry("tend", "etcd.tend.tend", "run the periodic maintenance now (normally automatic)"),
        _entry("signer", "etcd.signer.signer", "show the signer, or move that role to a member"),
        _entry("renew", "etcd.renew.renew", "renew this member's intermediate certificate now"),
        _entry(
            "rotate-ca",
            "etcd.rotation.rotate_ca",
            "replace the root certificate, one member at a time",
        ),
        _entry(
            "replace-ca-now",
            "etcd.rotation.replace_ca_now",
            "replace the root certificate at once, with a short outage, after its key was stolen "
            "or all certificates have expired",
        ),
        _entry("restore", "etcd.restore.restore", "restore the cluster's data from a snapshot"),
        _entry(
            "compare",
            "etcd.restore.compare",
            "show the keys that differ between this node and a member",
        ),
        _entry(
            "recover",
            "etcd.upkeep.recover",
            "rejoin the cluster after this node lost its etcd data",
        ),
        _entry(
            "reset",
            "etcd.reset.reset",
            "start a new cluster from a surviving member's data, after the quorum is permanently "
            "lost; `keel mesh replace` includes this step",
        ),
        _entry("form", "etcd.form.form", "start the cluster if it has not started automatically"),
    ),
)

MESH = GroupWithHeadings(
    name="mesh",
    summary="manage the mesh, its members and its etcd cluster",
    description="Manage the mesh: a private WireGuard network of servers, which are its members."
    "\n\n"
    "To start a mesh, run `keel mesh create` on the first server. To add a "
    "server, run `keel mesh invite` on a member, and then `keel mesh join` on the new server.",
    headings={
        "create": "membership",
        "status": "inspection",
        "sync": "commands that keel runs automatically",
        "etcd": "the etcd cluster",
        "unblock": SPECIAL_CASES,
    },
    common={
        "daily commands": ("status", "doctor", "log"),
        "membership": ("create", "invite", "join", "remove", "replace"),
        "the etcd cluster": ("etcd status", "etcd credentials", "etcd backup"),
    },
    children=(
        _entry("create", "mesh.create", "create a new mesh with this node as its first member"),
        _entry("invite", "invite.invite", "print a token with which one new node can join"),
        _entry("join", "mesh.join", "join a mesh with a token from `keel mesh invite`"),
        _entry("accept", "invite.accept", "connect to a new node that cannot reach this node"),
        _entry("adopt", "adopt.adopt", "run keel beside an existing WireGuard interface"),
        _entry("leave", "mesh.leave", "remove this node from the mesh"),
        _entry("remove", "remove.remove", "remove another member from the mesh and from etcd"),
        _entry("replace", "replace.replace", "replace dead members with new machines"),
        _entry(
            "recovery-key",
            "recovery_key.recovery_key",
            "test, replace or create the key for `replace` and `remove`",
        ),
        _entry("rotate-key", "rotate_key.rotate_key", "replace this node's WireGuard key"),
        _entry("status", "status.status", "show the members, the etcd cluster and all warnings"),
        _entry("checks", "checks.checks", "run the checks of your own services now"),
        _entry("page", "page.command.page", "serve the status as a web page on localhost"),
        _entry("log", "log.log", "show the history of outages, alerts, elections and members"),
        _entry("doctor", "doctor.doctor", "find the cause of a problem on this node"),
        _entry("sync", "sync.sync", "exchange the list of members with the other members now"),
        _entry("resolve", "resolve.resolve", "look up the host names in the members' endpoints"),
        _entry("up", "mesh.up", "bring up the WireGuard interface and its firewall rules"),
        ETCD,
        _entry("unblock", "trust.unblock", "reconnect to a member that `remove` has only blocked"),
        TRUST,
    ),
)

NETWORK = Group(
    name="network",
    summary="confirm or undo a pending network change",
    description="Confirm or undo a pending network change."
    "\n\n"
    "Removing a member, or changing the WireGuard port, MTU or endpoints, could cut this node off. "
    "So keel undoes such a change after 120 seconds unless the change is confirmed."
    "\n\n"
    "keel confirms the change automatically if most of the members that were reachable before "
    "still respond. A change that affects your own SSH session always needs your confirmation.",
    children=(
        _entry("confirm", "network.confirm", "keep the pending change and complete it"),
        _entry("undo", "network.undo", "undo the pending change now"),
    ),
)

SPEC = Group(
    name="spec",
    summary="show, check or apply this node's configuration",
    description="Show, check or apply the spec. The spec is this node's configuration file, "
    "/etc/keel/spec.yaml. keel.spec(5) describes its settings."
    "\n\n"
    "Set up alerts and backups on one member, and run `keel spec copy` on the others.",
    children=(
        _entry("show", "spec.show", "print the spec with all defaults filled in"),
        _entry("check", "spec.check", "check the spec for errors"),
        _entry("apply", "spec.apply", "apply the settings in /etc/keel/spec.yaml to this node"),
        _entry("copy", "spec_copy.copy", "copy the mesh-wide settings from another member"),
    ),
)

TREE = GroupWithHeadings(
    name="keel",
    summary="run a private mesh of Debian servers with an etcd cluster",
    description="keel connects Debian servers in a private WireGuard network, the mesh. A node is "
    "a server on which keel is installed, and a member is a node in the mesh. When at least three "
    "members have the package keel-overlay-etcd, keel also runs a highly available etcd cluster."
    "\n\n"
    "To start a mesh, run `keel mesh create`. To check a mesh, run "
    "`keel mesh status`. The guide is /usr/share/doc/keel/docs/mesh.md.",
    headings={},
    common={
        "daily commands": ("mesh status", "mesh doctor", "mesh log", "spec apply"),
        "membership": ("mesh create", "mesh invite", "mesh join", "mesh remove", "mesh replace"),
    },
    children=(
        MESH,
        NETWORK,
        SPEC,
        _entry("diff", "spec.diff", "show where this node differs from its configuration"),
    ),
)
