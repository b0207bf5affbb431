"""The commands `keel mesh trust list|add|drop` and `keel mesh unblock`."""

from keel.cli import render
from keel.cli.command_types import Report, argument, changes, reads, report
from keel.mesh.lifecycle import trust
from keel.mesh.node import spec_file, store
from keel.ports import Host

ROOT = argument("--root", "NODE", "the name or address of the member", dest="member", required=True)


@reads("keel mesh trust list")
def trust_list(host: Host) -> Report:
    """List the other members, and show which of them are trust roots of this node.

    A trust root is a member, not a certificate. It may set up etcd on this node, and give this node
    a new root certificate for etcd.

    The column ROOT shows `joined` for the member that invited this node, and `operator` for a
    member that you added with `keel mesh trust add`. Both are trust roots. The column shows
    `blocked` for a member that `keel mesh remove` has blocked, and `none` for all others.
    """
    rows = trust.listing(host)
    notes = () if rows else ("the mesh has no other members",)
    text = render.table(("NAME", "ADDRESS", "ROOT"), rows)
    return report("keel.trust/1", text, members=rows, notes=notes)


@changes("keel mesh trust add --root oslo", ROOT)
def trust_add(host: Host, *, member: str) -> Report:
    """Make a member a trust root of this node, and unblock it if this node blocks it.

    A trust root is a member that may set up etcd on this node, and give this node a new root
    certificate for etcd. That is needed for `keel mesh etcd form`, and to replace a signer that
    was lost together with its keys.

    If you make two members trust roots of each other, each of them can remove the other from the
    mesh.
    """
    spec = spec_file.load(host)
    blocked = store.require(host).blocked
    done = trust.change(host, spec, member, add=True)
    name = done.value.display
    if not done.changed:
        text = f"Nothing to do: {name} is already a trust root of this node."
    elif done.value.key in blocked:
        text = f"Unblocked {name}, and made it a trust root of this node."
    else:
        text = f"Made {name} a trust root of this node."
    return report("keel.trust-change/1", text, member=name)


@changes("keel mesh trust drop --root oslo", ROOT)
def trust_drop(host: Host, *, member: str) -> Report:
    """Remove a member from this node's trust roots.

    The member stays in the mesh. The command neither blocks nor unblocks it.
    """
    done = trust.change(host, spec_file.load(host), member, add=False)
    name = done.value.display
    if done.changed:
        text = f"Dropped {name} from this node's trust roots."
    else:
        text = f"Nothing to do: {name} is not a trust root of this node."
    return report("keel.trust-change/1", text, member=name)


@changes(
    "keel mesh unblock paris",
    argument("member", "NODE", "the name, address or key of the member to unblock"),
)
def unblock(host: Host, *, member: str) -> Report:
    """Connect this node again to a member that `keel mesh remove` has blocked.

    The command grants no trust: NODE is a trust root afterwards only if it was one before the
    block.
    """
    done = trust.unblock(host, member)
    name = done.value.display
    if done.changed:
        text = f"Unblocked {name}."
    else:
        text = f"Nothing to do: this node does not block {name}."
    return report("keel.unblock/1", text, member=name, changed=bool(done.changed))
