"""Tells the operator if the vote of a new node makes etcd depend on its site.

The inviter knows the sites, but not where the new node is. The new node learns its site only as a
member, when its vote is decided. So before the join, both state the condition under which the vote
does harm. After the join, the new node states the fact.
"""

from collections.abc import Iterable

from keel.mesh.etcdstate.signer import signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.fallback import public
from keel.mesh.invite.files import load_pending_join
from keel.mesh.invite.token import EtcdHint, Token
from keel.mesh.lifecycle.join_report import has_too_few_members
from keel.mesh.membership.members import Member, join_names
from keel.mesh.node import self_record, store
from keel.mesh.node.store import Node
from keel.mesh.reach import path_status, site_loss, sites
from keel.mesh.reach.tolerance import Keys, Topology
from keel.ports import Host
from keel.results.errors import KeelError
from keel.spec.model import Spec
from keel.values.types import Endpoint

ASK_SECONDS = 6.0  # WireGuard repeats a handshake after five seconds.
CONSEQUENCES = """\
This join makes this node a voter of etcd. A voter can give up its vote only by leaving the mesh.
If another voter is at this site, such as behind the same router, an outage of the site can stop
etcd for all members. Such a machine should join with --no-etcd. It can still use etcd."""


def may_share_a_site(host: Host, spec: Spec, token: Token) -> bool:
    """Whether this join adds a voter to a running cluster, perhaps at the site of another voter."""
    if token.etcd is not EtcdHint.RUNNING or not self_record.is_capable(host, spec):
        return False
    pending = load_pending_join(host, token.mesh)
    if host.files.exists(host.paths.genesis) or (pending and pending.admitted):
        return False  # The admission has decided on the vote.
    own = host.machine.underlay_endpoints(spec.network.wireguard.port)
    return spec.node.site is not None or _is_behind_nat(own)


def notes_for_inviter(host: Host, spec: Spec, node: Node) -> tuple[str, ...]:
    """Name the homes and the named sites at which one more voter would do harm. Asks no member."""
    if has_too_few_members(node):
        return ()
    device = host.wireguard.show(spec.network.wireguard.interface)
    addresses = sites.public_addresses(path_status.topology(host, node, device, {}, down=()), {})
    voters = Keys(member.key for member in node.view.members if member.capable)
    crowded = [
        f"the site of {join_names(site.member_names)}"
        for site in sites.group(node.view.members, addresses)
        if len(voters & site.keys) + 1 >= len(voters - site.keys)
        if site.name or site.guessed_from or _is_behind_nat(site.members[0].endpoints)
    ]
    if not crowded:
        return ()
    return (
        f"if the new node votes at {' or at '.join(crowded)}, the loss of that site stops etcd",
        "hint: on a machine at such a site, run `keel mesh join --no-etcd`",
    )


def _is_behind_nat(endpoints: Iterable[Endpoint]) -> bool:
    """A machine at home may have a public IPv6 address, but shares the router's IPv4 address."""
    return all(endpoint.host.version == 6 for endpoint in public(endpoints))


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
                f"hint: {site_loss.remedy_for(layout, site)}",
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
