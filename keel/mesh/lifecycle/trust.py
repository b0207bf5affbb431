"""`keel mesh trust`: which members' operators this node obeys."""

from keel.errors import Refused
from keel.mesh.membership import members, trust_store as trust
from keel.mesh.membership.members import Member
from keel.mesh.membership.trust_store import Origin, TrustRoot
from keel.mesh.node import removed, self_record, store, units
from keel.mesh.wireguard import commit_confirm
from keel.outcome import Done
from keel.ports import Host
from keel.record_types import replace
from keel.spec.model import Spec


def listing(host: Host) -> list[dict[str, str]]:
    """Each other member's name, address, and `operator`, `joined`, `none` or `blocked`."""
    node = store.require(host)
    origins = {root.key: root.origin.value for root in node.trust.roots}
    origins |= {block.key: "blocked" for block in node.trust.blocks}
    return [
        {"name": peer.display, "address": str(peer.address), "root": origins.get(peer.key, "none")}
        for peer in sorted(node.view.members, key=lambda peer: (peer.display, peer.address))
        if peer.key != node.key
    ]


def change(host: Host, spec: Spec, name: str, *, add: bool) -> Done[Member]:
    """Add or drop a trust root; it stays a member either way. Adding also lifts a block."""
    with commit_confirm.changing(host) as node:
        removed.refuse_removed(host, node)
        member, before = members.find(node.view, name), node.trust
        if member.key == node.key:
            raise Refused("trust-self", "this node needs no trust in itself", "name another member")
        rest = trust.without(before, member.key)
        adds = add and member.key not in trust.operator_roots(before)
        lifts = add and trust.is_blocked(before, member.key)
        wanted = before if add else replace(before, roots=rest.roots)
        if adds or lifts:
            root = TrustRoot(key=member.key, origin=Origin.OPERATOR, since=host.clock.now())
            wanted = replace(rest, roots=(*rest.roots, root))
        changes = wanted != before
        signs = changes and self_record.due(host, spec, replace(node, trust=wanted)) is not None
        host.begin(
            (lifts, "lift-block", member.display, "this node hears and reaches it again"),
            (adds, "add-root", member.display, "it may ask this node for acts"),
            (not add and changes, "drop-root", member.display, "it stays a member"),
            (signs, "sign-self", "this node", "the others learn whom it trusts"),
        )
        if not changes:
            return Done(value=member)
        store.save_trust(host, wanted)
        self_record.refresh(host, spec, store.require(host))
    if lifts:
        units.kick_sync(host)  # which lets it in again
    what = "trusted" if add else "no longer trusted"
    return Done(value=member, changed=(f"member/{member.display} {what}",))
