"""`keel mesh adopt`: runs keel beside an existing WireGuard interface, such as wg-quick's wg0.

Before this node is in a mesh, the command gives keel a free port, and adds this node's address on
the old interface to the endpoints. keel's packets then travel inside the old interface wherever the
new port is closed. On a member, the command reports what still depends on the old interface.

If keel took the old interface over, it would have to maintain unknown peers, routes and `PostUp`
commands, and a restart of wg-quick would undo keel's part.

Invariants:
* The old interface, its peers, its routes and its configuration file are only read.
* (O1) The spec is the only file that changes. It is replaced in one step, and never on a member.
* A peer of the old interface gains no access to the mesh. Every node still needs a token.
"""

from collections.abc import Mapping

from msgspec import Struct

from keel.mesh.lifecycle import adopt_plan
from keel.mesh.lifecycle.adopt_plan import Address, OldPeer
from keel.mesh.node import spec_file, store
from keel.mesh.node.store import Node
from keel.mesh.reach import reach_exchange
from keel.mesh.reach.current_paths import paths_of_peers
from keel.mesh.reach.messages import MemberPath, PathKind
from keel.ports import Host, WgDevice
from keel.ports.links import Link
from keel.results.errors import ProcFailed, Refused
from keel.results.outcome import Done
from keel.spec import edit
from keel.spec.model import Spec
from keel.values.types import Endpoint, SigningKey

PORT = "network.wireguard.port"
ENDPOINTS = "network.wireguard.endpoints"
_WIREGUARD_KINDS = ("wireguard", "tun")


class Prepared(Struct, frozen=True, kw_only=True):
    """The settings in the spec, and the MTU of the old interface."""

    port: int
    endpoints: tuple[str, ...]
    old_mtu: int


class Usage(Struct, frozen=True, kw_only=True):
    """What depends on the old interface, as a member sees it."""

    peers: tuple[OldPeer, ...]
    networks: tuple[str, ...]
    links: tuple[tuple[str, str], ...]
    """The pairs of members whose packets travel inside the old interface."""
    unknown: tuple[str, ...]
    """The members to which this node has no path."""
    sessions: tuple[str, ...]
    """The remote addresses of the SSH sessions that use the old interface."""

    @property
    def other_peers(self) -> tuple[OldPeer, ...]:
        return tuple(peer for peer in self.peers if not peer.members)

    @property
    def in_use(self) -> bool:
        return any((self.other_peers, self.networks, self.links, self.unknown, self.sessions))


def prepare(host: Host, name: str) -> Done[Prepared]:
    """Write the port and the endpoints into the spec of a node that is in no mesh (O1)."""
    with store.locked(host):
        wanted = spec_file.read_strict(host).network.wireguard
        link, _ = _read_old_interface(host, name, own=wanted.interface)
        port = adopt_plan.free_port(wanted.port, _ports_of_others(host, wanted.interface))
        inner = Endpoint(host=adopt_plan.address_on(link), port=port)
        before = spec_file.read_for_edit(host)
        written = edit.written_value(before, ENDPOINTS) or []
        own = host.machine.underlay_endpoints(port)
        endpoints = adopt_plan.endpoints(written, own, inner, old_port=wanted.port)
        changes: dict[str, edit.Value] = {}
        if port != wanted.port:
            changes[PORT] = port
        if endpoints != written:
            changes[ENDPOINTS] = endpoints
        after = before
        for setting, value in changes.items():
            after = edit.set_value(after, setting, value)
        host.begin(
            (PORT in changes, "set", PORT, f"set {PORT} to {port}"),
            (ENDPOINTS in changes, "set", ENDPOINTS, f"set {ENDPOINTS} to {', '.join(endpoints)}"),
        )
        if changes:
            spec_file.write(host, after)
    prepared = Prepared(port=port, endpoints=tuple(endpoints), old_mtu=link.mtu)
    return Done(value=prepared, changed=tuple(f"spec/{setting} set" for setting in changes))


def _ports_of_others(host: Host, interface: str) -> frozenset[int]:
    """An interrupted join or `create` may have left keel's own interface up."""
    device = host.wireguard.show(interface)
    return host.links().udp_ports() - ({device.port} if device else set())


def survey(host: Host, spec: Spec, node: Node, name: str) -> Usage:
    """Find out what would be cut off without the old interface. This changes nothing."""
    interface = spec.network.wireguard.interface
    link, device = _read_old_interface(host, name, own=interface)
    host.begin()
    links = host.links()
    members = store.others(node)
    addresses = {
        member.display: [at.host for at in member.endpoints if links.interface_for(at.host) == name]
        for member in members
    }
    peers = adopt_plan.old_peers(device.peers, addresses)
    paths = paths_of_peers(host, node, host.wireguard.peers(interface))
    unknown = [member.display for member in members if paths[member.key].kind is PathKind.NONE]
    sessions = [at for at in host.machine.ssh_sessions() if links.interface_for(at) == name]
    return Usage(
        peers=peers,
        networks=tuple(map(str, adopt_plan.routed_networks(link, peers))),
        links=_links_inside(host, node, link, paths),
        unknown=tuple(sorted(unknown)),
        sessions=tuple(map(str, sessions)),
    )


def _links_inside(
    host: Host, node: Node, link: Link, own: Mapping[SigningKey, MemberPath]
) -> tuple[tuple[str, str], ...]:
    """The links between other members count too, because this node may forward them as a hub.

    A spoke reports a path through the hub as relayed, without an endpoint. So a relayed path counts
    if both of its ends publish an address on the old interface.
    """
    links = host.links()
    routed = {at for at in _addresses(*own.values()) if links.interface_for(at) == link.name}
    inside = {node.key: adopt_plan.members_inside(own.values(), routed)}
    others = store.others(node)
    host.console.waiting("Asking the other members for their paths")
    reachable = [member for member in others if own[member.key].kind is not PathKind.NONE]
    adopted = {
        member.key
        for member in others
        if any(adopt_plan.is_inside(link, at.host) for at in member.endpoints)
    }
    for member, answer in reach_exchange.ask(host, node, reachable).items():
        addresses = {at for at in _addresses(*answer.paths) if adopt_plan.is_inside(link, at)}
        inside[member.key] = adopt_plan.members_inside(answer.paths, addresses)
        if member.key in adopted:
            inside[member.key] |= adopted & {path.member for path in answer.paths if path.relay}
    names = {member.key: member.display for member in node.view.members}
    pairs = {
        (min(names[one], names[other]), max(names[one], names[other]))
        for one, members in inside.items()
        for other in members
        if one in names and other in names
    }
    return tuple(sorted(pairs))


def _addresses(*paths: MemberPath) -> set[Address]:
    return {path.endpoint.host for path in paths if path.endpoint}


def _read_old_interface(host: Host, name: str, *, own: str) -> tuple[Link, WgDevice]:
    """Read the link from the kernel, and the peers with `wg`, which also knows wireguard-go."""
    choose = "run `wg show interfaces`, and give the name of your existing WireGuard interface"
    if name == own:
        raise Refused("adopt-own-interface", f"{name} is keel's own interface", choose)
    link = host.links().link(name)
    if link is None or not link.up:
        raise Refused(
            "adopt-no-interface",
            f"the interface {name} {'is down' if link else 'does not exist'}",
            f"start the interface, for example with `systemctl start wg-quick@{name}`."
            " `wg show interfaces` lists the WireGuard interfaces that are running",
        )
    not_wireguard = Refused("adopt-not-wireguard", f"{name} is not a WireGuard interface", choose)
    try:
        device = host.wireguard.show(name) if link.kind in _WIREGUARD_KINDS else None
    except ProcFailed as error:  # for example, the TUN device of OpenVPN
        raise not_wireguard from error
    if device is None:
        raise not_wireguard
    return link, device
