"""Tells the operator if the vote of a node that has just joined makes etcd depend on its site."""

from keel.errors import KeelError
from keel.mesh.etcdstate.signer import signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.fallback import public
from keel.mesh.lifecycle.join_report import has_too_few_members
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.reach import path_status, site_loss, sites
from keel.mesh.reach.tolerance import Keys, Topology
from keel.ports import Host

ASK_SECONDS = 6.0  # WireGuard repeats a handshake after five seconds.


def notes(host: Host, inviter: Member) -> tuple[str, ...]:
    """Every member that can run etcd counts as a voter, because it soon becomes one."""
    try:
        state = State(host)
        node = state.node
        if has_too_few_members(node):
            return ()
        addresses = sites.public_addresses(_topology(state, inviter), {})
        signer = signer_member(state)
    except KeelError:  # The join has succeeded, and the status gives the same advice.
        return ()
    layout = site_loss.Layout(
        sites=sites.group(node.view.members, addresses),
        voters=Keys(member.key for member in node.view.members if member.capable),
        signer=signer.display if signer else None,
    )
    for site in layout.sites:
        if node.key in site.keys and layout.missing_votes(site):
            return (
                f"with this node as a voter, {site_loss.describe(layout, site)}",
                f"hint: {site_loss.cure(layout, site)}",
            )
    return ()


def _topology(state: State, inviter: Member) -> Topology:
    """Ask few members, because this node has no path yet to those behind other routers.

    An inviter in this node's own network does not know the public address of this node.
    """
    host, node = state.host, state.node
    answers = dict(path_status.ask(host, node, (inviter,), timeout_seconds=ASK_SECONDS))
    paths = answers[inviter].paths if answers else ()
    sources = [path.endpoint for path in paths if path.member == node.key and path.endpoint]
    if sources and not public(sources):
        outside = [m for m in store.others(node) if m.key != inviter.key and public(m.endpoints)]
        answers |= path_status.ask(host, node, outside, timeout_seconds=ASK_SECONDS)
    device = host.wireguard.show(state.spec.network.wireguard.interface)
    return path_status.topology(host, node, device, answers, down=())
