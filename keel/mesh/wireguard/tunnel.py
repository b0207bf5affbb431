"""Sets up the interface, the firewall, the peers and the channel's socket from this node's state.

Every step is idempotent. The steps run at boot, after every change and in every sync.

Invariants:
* `bring_up` loads the firewall before it sets any peer that the firewall restricts.
* The peers follow from the roster, the blocks, a pending removal and the invites alone. Any other
  peer is removed.
* A node that is joining has no endpoint until it has confirmed its join, unless the operator has
  named one with `keel mesh accept`.
* (U1) No two peers have the same key or address, and no peer has this node's key. A member takes
  precedence over a joining node, and a joining node over an invite's temporary peer.
* (U2) A peer that WireGuard rejects does not keep the other peers from being set.
* (U3) A node whose WireGuard key belongs to another member has no peers.
* A member may send relayed packets only with its own number.
* A member may send from one address in the IPv4 range, which this node derives itself.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InviteState, claimed_members, open_at
from keel.mesh.membership import ipv4_addresses
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import (
    BALLOT,
    CRL,
    KEY_REMOVAL,
    RECOVERY_KEY,
    REMOVAL,
    RESET,
    SIGNER_COPY,
    SIGNING,
    VOTE,
)
from keel.mesh.node import etcd_proxy, net_settings, pending_change, self_record, store, units
from keel.mesh.node.store import Node
from keel.mesh.reach import relay_addresses, renumbering, spare_port
from keel.mesh.reach.endpoints import direct_endpoints, published_endpoints
from keel.mesh.wireguard import access_rules, firewall, peer_fence, silent_peers, wg_config
from keel.ports import CHANNEL_PORT, Host, WgDevice, WgPeer
from keel.results.errors import KeelError, ProcFailed
from keel.results.outcome import Plan
from keel.spec.model import Spec, Switch, TcpBound
from keel.values.record_types import replace
from keel.values.types import RecordHash, SigningKey, WgKey

Invites = tuple[InviteState, ...]
URGENT = (CRL, REMOVAL, KEY_REMOVAL, RESET, SIGNING, VOTE, BALLOT, RECOVERY_KEY, SIGNER_COPY)
"""These records revoke access or name a recovery file, so they start a tend at once."""

_NO_FORWARDING = (
    "nftables has rejected the relay's rules. They need Linux 5.16 or later, and the module"
    " nft_fwd_netdev"
)
_NO_REWRITING = "the kernel forbids rewriting packets, as it does in an unprivileged container"


def bring_up(host: Host, spec: Spec, node: Node, invites: Invites | None = None) -> WgDevice:
    """Set up everything, and return the previous state of the interface.

    The caller holds the lock.
    """
    peer_fence.reload(host, node)
    spec = net_settings.in_force(host, spec)
    invites = load_invites(host) if invites is None else invites
    if net_settings.load(host) is None:
        net_settings.save(host, pending_change.settings_of(spec))
    wanted = spec.network.wireguard
    device = host.wireguard.raise_interface(
        wanted.interface, port=wanted.port, mtu=wanted.mtu, private=node.identity.wireguard.private
    )
    number = _own_number(node)
    relay_address = relay_addresses.own_address(number)
    ipv4 = _own_ipv4(spec, node)
    bbr = spec.network.bbr is Switch.ON
    host.wireguard.set_address(
        wanted.interface, node.address, node.prefix, relay_address, ipv4, bbr=bbr
    )
    access = _access(host, spec, node, ipv4)
    _load_firewall(host, access, number)
    _change_peers(host, node, device, wanted_peers(spec, node, invites, host.clock.now()))
    if _wants_tcp_bound(host, spec):
        host.machine.bound_tcp()
    units.install_channel_address(host, node.address)
    if access.has_etcd_proxy:
        for_bridges = node.address if access.bridges else None
        etcd_proxy.listen(host, ipv4=access.ipv4_address, for_bridges=for_bridges)
    else:
        etcd_proxy.close(host)
    return device


def _ipv4_addresses(spec: Spec, node: Node) -> Mapping[SigningKey, IPv4Address]:
    return ipv4_addresses.usable(node.mesh, node.view, node.key, spec.network.ipv4_range)


def _own_ipv4(spec: Spec, node: Node) -> IPv4Interface | None:
    network = spec.network.ipv4_range
    address = _ipv4_addresses(spec, node).get(node.key)
    return IPv4Interface((address, network.prefixlen)) if network and address else None


def _access(host: Host, spec: Spec, node: Node, ipv4: IPv4Interface | None) -> access_rules.Access:
    return access_rules.Access(
        interface=spec.network.wireguard.interface,
        port=spec.network.wireguard.port,
        prefix=node.prefix,
        address=node.address,
        ipv4_range=spec.network.ipv4_range,
        ipv4_address=ipv4.ip if ipv4 else None,
        bridges=spec.network.bridges,
        has_etcd_proxy=bool(ipv4 or spec.network.bridges) and self_record.is_capable(host, spec),
    )


def _own_number(node: Node) -> int:
    """Return an unused number if a flood of records has displaced this node's own admission."""
    return relay_addresses.numbers(node.roster).get(node.key, relay_addresses.UNUSED_NUMBER)


def _load_firewall(host: Host, access: access_rules.Access, number: int) -> None:
    """Load both tables. On a kernel that rejects some rules, this node works, but is no relay."""
    interface = access.interface
    base = firewall.ruleset(interface=interface, prefix=access.prefix, address=access.address)
    relayed = partial(firewall.relayed_rules, interface=interface, number=number, port=access.port)
    relay = firewall.relay_rules(interface=interface, number=number, ipv4_range=access.ipv4_range)

    def load(rules: str) -> None:
        host.proc.run(
            ("nft", "-f", "-"), stdin=(base + rules + access_rules.render(access)).encode()
        )

    try:
        load(relayed() + relay)
    except ProcFailed:
        try:
            load(relayed() + firewall.rules_without_relay())
            cause = _NO_FORWARDING
        except ProcFailed:
            load(relayed(may_rewrite=False) + firewall.rules_without_relay())
            cause = _NO_REWRITING
        _note_cannot_relay(host, cause)
    else:
        if host.files.exists(host.paths.cannot_relay):
            host.files.remove(host.paths.cannot_relay)
    host.proc.run(("nft", "-f", "-"), stdin=access_rules.REJECTIONS.encode(), check=False)


def _note_cannot_relay(host: Host, cause: str) -> None:
    """The fault tolerance must not count on this node as a relay. This is logged once per boot."""
    if host.files.exists(host.paths.cannot_relay):
        return
    host.files.write(host.paths.cannot_relay, b"")
    host.console.say(f"This node cannot be a relay for other members, because {cause}.")


def remove_firewall(host: Host) -> None:
    spare_port.delete_table(host)
    silent_peers.delete_table(host)
    with peer_fence.locked(host):
        peer_fence.remove(host)
    # This fails on a kernel that does not support the relay's table.
    host.proc.run(("nft", "-f", "-"), stdin=firewall.DELETE_RELAY_TABLE.encode(), check=False)
    host.proc.run(("nft", "-f", "-"), stdin=firewall.DELETE_TABLE.encode())


def plan(host: Host, spec: Spec, node: Node, invites: Invites) -> Plan:
    """Return the steps that `bring_up` would take."""
    spec = net_settings.in_force(host, spec)
    wanted = spec.network.wireguard
    now = host.clock.now()
    device = host.wireguard.show(wanted.interface)
    interface_step = _describe_interface_step(spec, node, device)
    peers = wanted_peers(spec, node, invites, now)
    changes = wg_config.plan_peers(peers, device.peers if device else ())
    names = peer_names(node, invites, now)
    unbounded = _wants_tcp_bound(host, spec) and host.machine.tcp_bound_now() == "off"
    outdated = host.files.read(host.paths.channel_drop_in) != units.drop_in(node.address)
    address_step = f"set the channel's address to [{node.address}]:{CHANNEL_PORT}"
    return Plan.of(
        (bool(interface_step), "raise", wanted.interface, interface_step),
        (True, "load-firewall", "inet keel", "load the nftables table inet keel"),
        *((True, *_describe(change, names)) for change in changes),
        (unbounded, "bound-tcp", "this host", "limit this host's TCP retransmissions"),
        (outdated, "write-channel-address", str(node.address), address_step),
    )


def _describe_interface_step(spec: Spec, node: Node, device: WgDevice | None) -> str:
    """Return "" if the interface needs no change."""
    wanted = spec.network.wireguard
    if device is None:
        return f"bring up the WireGuard interface {wanted.interface}"
    pairs = (
        ("key", device.key, node.identity.wireguard.public),
        ("port", device.port, wanted.port),
        ("MTU", device.mtu, wanted.mtu),
        ("address", device.addresses, (node.address,)),
    )
    names = ", ".join(name for name, actual, expected in pairs if actual != expected)
    return names and f"correct the settings of the WireGuard interface {wanted.interface}: {names}"


def peer_names(node: Node, invites: Invites, now: datetime) -> Mapping[WgKey, str]:
    return {
        **{temporary_peer(node, state).key: f"invite {state.invite}" for state in invites},
        **{claim.wireguard: claim.name for claim in claimed_members(invites, now).values()},
        **{member.wireguard: member.display for member in node.view.members if member.wireguard},
    }


def _describe(change: wg_config.Change, names: Mapping[WgKey, str]) -> tuple[str, str, str]:
    if isinstance(change, WgPeer):
        name = names[change.key]
        return "set-peer", name, f"configure the WireGuard peer for {name}"
    name = names.get(change, change)
    return "remove-peer", name, f"remove the WireGuard peer for {name}"


def update_peers(host: Host, spec: Spec, node: Node) -> None:
    """Update the peers, if the interface exists. The caller holds the lock."""
    device = host.wireguard.show(spec.network.wireguard.interface)
    if device is not None:
        spec = net_settings.in_force(host, spec)
        peers = wanted_peers(spec, node, load_invites(host), host.clock.now())
        _change_peers(host, node, device, peers)


def _change_peers(host: Host, node: Node, device: WgDevice, peers: Iterable[WgPeer]) -> None:
    """Add, change and remove peers. An error is only logged (U2)."""
    changes = wg_config.plan_peers(_with_endpoints(host, node, peers), device.peers)
    for change in changes:
        with _logging_failure(host, device):
            if isinstance(change, WgPeer):
                host.wireguard.set_peer(device.name, change)
            else:
                host.wireguard.remove_peer(device.name, change)
    if changes:
        removed = {change for change in changes if not isinstance(change, WgPeer)}
        _keep_relays(host, node, device, removed)


def _keep_relays(host: Host, node: Node, device: WgDevice, removed: Collection[WgKey]) -> None:
    """`device` is from before the changes. Setting an endpoint would add a removed peer again."""
    numbers = relay_addresses.numbers(node.roster)
    of_peers = {
        member.wireguard: numbers[member.key]
        for member in store.others(node)
        if member.wireguard is not None and member.wireguard not in removed
    }
    for key, endpoint in renumbering.new_endpoints(device.peers, of_peers):
        with _logging_failure(host, device):
            host.wireguard.set_endpoint(device.name, key, endpoint)


@contextmanager
def _logging_failure(host: Host, device: WgDevice) -> Iterator[None]:
    try:
        yield
    except KeelError as error:
        host.console.say(f"Failed to change a peer of {device.name}: {error.summary()}")


def _with_endpoints(host: Host, node: Node, peers: Iterable[WgPeer]) -> Iterator[WgPeer]:
    """Give each member its most promising endpoint, which need not be a published one."""
    endpoints = direct_endpoints(host, node)
    by_peer = {member.wireguard: endpoints[member.key] for member in store.others(node)}
    for peer in peers:
        yield replace(peer, endpoint=next(iter(by_peer.get(peer.key, ())), peer.endpoint))


def wanted_peers(spec: Spec, node: Node, invites: Invites, now: datetime) -> tuple[WgPeer, ...]:
    """Return the peers for the members, the joining nodes and the invites (U1)."""
    if node.wireguard_key_owner is not None:
        return ()  # Every handshake would take a tunnel away from the key's owner (U3).
    keepalive = spec.network.wireguard.keepalive
    numbers = relay_addresses.numbers(node.roster)
    ipv4 = _ipv4_addresses(spec, node)

    def ipv4_networks(member: Member) -> Iterator[IPv4Network]:
        # A member may send relayed packets only with its own number.
        yield from relay_addresses.allowed_networks(numbers[member.key])
        if member.key in ipv4:
            yield IPv4Network(ipv4[member.key])

    candidates = [
        WgPeer(
            key=member.wireguard,
            allowed=member.address,
            ipv4_networks=tuple(ipv4_networks(member)),
            endpoint=next(iter(published_endpoints(node, member)), None),
            keepalive_seconds=keepalive,
        )
        for member in store.others(node)
        if member.wireguard is not None
    ]
    # A joining node cannot respond before it has switched to its own key, and handshakes from
    # both ends at once delay each other.
    for invite in invites:
        if (
            invite.claim
            and open_at(invite, now)
            and not store.is_denied(node, invite.claim.ed25519)
        ):
            candidates.append(
                WgPeer(
                    key=invite.claim.wireguard,
                    allowed=invite.claim.address,
                    endpoint=invite.connect_to,
                    keepalive_seconds=keepalive,
                )
            )
    for invite in invites:
        peer = temporary_peer(node, invite)
        if invite.connect_to is not None and open_at(invite, now):
            peer = replace(peer, endpoint=invite.connect_to, keepalive_seconds=keepalive)
        candidates.append(peer)
    taken: set[object] = {node.identity.wireguard.public}
    peers = []
    for peer in candidates:
        if peer.key not in taken and peer.allowed not in taken:
            peers.append(peer)
            taken |= {peer.key, peer.allowed}
    return tuple(peers)


def temporary_peer(node: Node, invite: InviteState) -> WgPeer:
    """Return the peer through which a node with the token makes its first contact."""
    keys = invite.keys(node.mesh, node.prefix)
    return WgPeer(
        key=keys.pair.public, allowed=keys.address, keepalive_seconds=0, preshared=keys.preshared
    )


def _wants_tcp_bound(host: Host, spec: Spec) -> bool:
    capable = self_record.is_capable(host, spec)
    return capable and spec.network.tcp_bound is TcpBound.HOST


def merge_records(
    host: Host, spec: Spec, records: tuple[bytes, ...], sender: SigningKey | None = None
) -> tuple[Node, tuple[RecordHash, ...]]:
    """Merge received records and update the peers. Return the node and the new hashes."""
    with store.locked(host):
        before = store.require(host)
        node, merged = store.merge_locked(host, before, records)
        if merged.added and sender in node.view.removed:
            # The sender is leaving, and needs its peer for this answer. The sync removes the peer.
            units.trigger_sync(host)
        elif merged.added:
            update_peers(host, spec, node)
            ipv4_differs = _ipv4_addresses(spec, node) != _ipv4_addresses(spec, before)
            number_differs = _own_number(node) != _own_number(before)
            if (
                ipv4_differs
                or number_differs
                or _service_digests(node) != _service_digests(before)
                or renumbering.has_happened(before.roster, node.roster)
            ):
                units.trigger_sync(host)  # The sync updates the addresses, the rules and the names.
    if any(node.roster.entries[record].kind in URGENT for record in merged.added):
        units.trigger_tend(host)
    if sender is not None and _has_new_key(before, node, sender):
        units.trigger_sync(host)  # The sync passes the key on to a member that has missed it.
    return node, merged.added


def _service_digests(node: Node) -> set[tuple[SigningKey, str]]:
    digests = ((member.key, member.facts.services_digest) for member in node.view.members)
    return {(key, digest) for key, digest in digests if digest}


def _has_new_key(before: Node, after: Node, key: SigningKey) -> bool:
    old = before.view.by_key(key)
    new = after.view.by_key(key)
    return old is not None and new is not None and old.claimed != new.claimed
