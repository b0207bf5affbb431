"""`keel mesh trust`: lists, adds and drops this node's trust roots. Also `keel mesh unblock`.

keel.mesh.membership.trust_store says what a trust root may do.
"""

from keel.mesh.membership import members, trust_store as trust
from keel.mesh.membership.members import Member
from keel.mesh.membership.trust_store import Origin, TrustRoot
from keel.mesh.node import removed, self_record, store, units
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import Done
from keel.spec.model import Spec
from keel.values.record_types import replace


def listing(host: Host) -> list[dict[str, str]]:
    """Return each other member's name, address, and `operator`, `joined`, `none` or `blocked`."""
    node = store.require(host)
    origins = {root.key: root.origin.value for root in node.trust.roots}
    origins |= {block.key: "blocked" for block in node.trust.blocks}
    return [
        {"name": peer.display, "address": str(peer.address), "root": origins.get(peer.key, "none")}
        for peer in sorted(node.view.members, key=lambda peer: (peer.display, peer.address))
        if peer.key != node.key
    ]


def change(host: Host, spec: Spec, name: str, *, add: bool) -> Done[Member]:
    """Add or drop a trust root, which stays a member either way. Adding also lifts a block."""
    with commit_confirm.changing(host) as node:
        removed.refuse_removed(host, node)
        member = members.find(node.view, name)
        before = node.trust
        if member.key == node.key:
            raise Refused(
                "trust-self",
                f"{member.display} is this node, and a node cannot be its own trust root",
                "give the name of another member. `keel mesh trust list` shows the names",
            )
        rest = trust.without(before, member.key)
        adds = add and member.key not in trust.operator_roots(before)
        lifts = add and trust.is_blocked(before, member.key)
        wanted = before if add else replace(before, roots=rest.roots)
        if adds or lifts:
            root = TrustRoot(key=member.key, origin=Origin.OPERATOR, since=host.clock.now())
            wanted = replace(rest, roots=(*rest.roots, root))
        changes = wanted != before
        signs = changes and self_record.due(host, spec, replace(node, trust=wanted)) is not None
        drops = changes and not add
        shown = member.display
        host.begin(
            (lifts, "lift-block", shown, f"unblock {shown} on this node"),
            (adds, "add-root", shown, f"make {shown} a trust root of this node"),
            (drops, "drop-root", shown, f"drop {shown} from this node's trust roots"),
            (signs, "sign-self", "this node", "publish this node's trust roots to the mesh"),
        )
        if not changes:
            return Done(value=member)
        store.save_trust(host, wanted)
        self_record.refresh(host, spec, store.require(host))
    if lifts:
        units.trigger_sync(host)  # the sync adds the member's WireGuard peer again
    what = "trusted" if add else "no longer trusted"
    return Done(value=member, changed=(f"member/{member.display} {what}",))


def unblock(host: Host, name: str) -> Done[Member]:
    """Lift this node's block of a member. The trust roots stay as they are."""
    with commit_confirm.changing(host) as node:
        removed.refuse_removed(host, node)
        member = members.find(node.view, name)
        lifts = trust.is_blocked(node.trust, member.key)
        host.begin((lifts, "lift-block", member.display, f"unblock {member.display} on this node"))
        if not lifts:
            return Done(value=member)
        store.save_trust(host, trust.without_block(node.trust, member.key))
    units.trigger_sync(host)  # the sync adds the member's WireGuard peer again
    return Done(value=member, changed=(f"member/{member.display} unblocked",))
