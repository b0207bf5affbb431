"""Updates the address book: from the answers of other members, and from `keel mesh sync --at`.

Observed endpoints travel in messages and not in roster records, because they change often.
"""

from collections.abc import Collection, Mapping

from keel.mesh.membership import members
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import address_book, hubs, last_paths, peer_renewal, reach_exchange
from keel.mesh.reach.address_book import MemberAddresses
from keel.mesh.reach.current_paths import paths_of_peers
from keel.mesh.reach.endpoints import is_usable
from keel.mesh.reach.messages import MemberPath, PathKind, ReachAnswer
from keel.ports import Host, WgPeerState
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import Endpoint, SigningKey

MAX_REPORTS = 8  # for each member; this keeps the file of a large mesh small


def refresh(host: Host, node: Node, interface: str, reached: Collection[Member]) -> None:
    """Ask the members that have just responded, and store what they and this node know."""
    if not reached:
        return
    answers = {
        member.key: answer for member, answer in reach_exchange.ask(host, node, reached).items()
    }
    own_paths = paths_of_peers(host, node, host.wireguard.peers(interface))
    others = {member.key for member in store.others(node)}
    reports = {key: _direct_sources(node, answer.paths) for key, answer in answers.items()}
    own_sources = _direct_sources(node, own_paths.values())
    own_paths = hubs.with_hubs(host, node, interface, own_paths)
    with store.locked(host):
        book = address_book.load(host)
        updated = {}
        for key in others:
            known = _with_reports(book.of(key), key, reports, others)
            if member := next((member for member in reached if member.key == key), None):
                known = _with_response(known, own_sources.get(key), answers.get(key))
                last_path = last_paths.to_remember(node, book, member, own_paths[key])
                known = replace(known, last_path=last_path)
            if known != MemberAddresses():
                updated[key] = known
        address_book.save(host, replace(book, members=updated))


def _direct_sources(node: Node, paths: Collection[MemberPath]) -> Mapping[SigningKey, Endpoint]:
    return {
        path.member: path.endpoint
        for path in paths
        if path.endpoint is not None and is_usable(node, path.endpoint)
    }


def _with_reports(
    known: MemberAddresses,
    key: SigningKey,
    reports: Mapping[SigningKey, Mapping[SigningKey, Endpoint]],
    others: Collection[str],
) -> MemberAddresses:
    """A new answer replaces its author's old report. Reports of former members are dropped."""
    seen = {by: at for by, at in known.seen.items() if by in others and by not in reports}
    seen |= {by: sources[key] for by, sources in reports.items() if key in sources and by != key}
    return replace(known, seen=dict(sorted(seen.items())[:MAX_REPORTS]))


def _with_response(
    known: MemberAddresses, source: Endpoint | None, answer: ReachAnswer | None
) -> MemberAddresses:
    """The member has responded, so the operator's endpoint has served its purpose."""
    return replace(
        known,
        manual=None,
        heard_at=source or known.heard_at,
        host_names=answer.host_names if answer else known.host_names,
    )


def check_manual(node: Node, endpoints: Mapping[str, Endpoint]) -> Mapping[Member, Endpoint]:
    """Return the operator's endpoints by member, or raise Refused.

    This node is left out, so that the same command works on every member.
    """
    checked = {}
    for name, endpoint in endpoints.items():
        member = members.find(node.view, name)
        if not is_usable(node, endpoint):
            raise Refused(
                "endpoint-unusable",
                f"{endpoint.host} is not an address at which {member.display} can be reached from"
                " outside the mesh",
                f"give the public address of {member.display}, or its address in a shared network",
            )
        if member.key in node.blocked:
            raise Refused(
                "member-blocked",
                f"this node blocks {member.display}, and does not connect to it",
                "run `keel mesh status` to see the block, and how to lift it",
            )
        if member.key != node.key:
            checked[member] = endpoint
    return checked


def set_manual(host: Host, interface: str, endpoints: Mapping[Member, Endpoint]) -> None:
    """Store the operator's endpoints, and set them at once."""
    if not endpoints:
        return
    with store.locked(host):
        book = address_book.load(host)
        changed: dict[str, MemberAddresses] = {
            member.key: replace(book.of(member.key), manual=endpoint)
            for member, endpoint in endpoints.items()
        }
        address_book.save(host, replace(book, members={**book.members, **changed}))
        peers = host.wireguard.peers(interface)
        paths = paths_of_peers(host, store.require(host), peers)
        # A session that may work is kept, because the operator's endpoint may be wrong.
        with_path = {key for key, path in paths.items() if path.kind is not PathKind.NONE}
        for member, peer in _with_peers(endpoints, peers):
            if member.key in with_path:
                host.wireguard.set_endpoint(interface, peer.key, endpoints[member])
            else:
                peer_renewal.renew(host, interface, member, peer, endpoints[member])
    host.console.waiting(f"Contacting {members.short_list(endpoints)}")


def insist_on_manual(host: Host, interface: str, endpoints: Mapping[Member, Endpoint]) -> None:
    """Start new sessions at the operator's endpoints, because these members have not responded."""
    if not endpoints:
        return
    with store.locked(host):
        for member, peer in _with_peers(endpoints, host.wireguard.peers(interface)):
            peer_renewal.renew(host, interface, member, peer, endpoints[member])


def _with_peers(
    wanted: Collection[Member], peers: Collection[WgPeerState]
) -> list[tuple[Member, WgPeerState]]:
    return [(member, peer) for member in wanted for peer in peers if peer.key == member.wireguard]
