"""Configures WireGuard interfaces with `wg` and `ip`, in the kernel or in wireguard-go.

Peers are changed one at a time. Secret keys are passed on standard input, never as arguments.
pyroute2 is not used: it is slow to load, and 0.7.7 replaces a peer's allowed addresses with every
change. BBR is an option of keel's routes, because a sysctl would affect every program.
"""

import base64
import contextlib
import functools
import os
import re
import socket
from collections.abc import Collection, Iterable, Mapping
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, IPv6Network
from pathlib import Path

from keel.mesh.membership.key_pairs import wg_pair
from keel.mesh.wireguard.wg_config import (
    RELAYED_PACKET,
    LinkFacts,
    allowed_ips,
    find_peer,
    parse_dump,
    parse_fragmented,
    parse_link,
    peer_for,
)
from keel.ports import (
    CHANNEL_PORT,
    Clock,
    Deadline,
    Processes,
    Units,
    WgBackend,
    WgDevice,
    WgPeer,
    WgPeerState,
)
from keel.ports.parallel import in_parallel
from keel.ports.wireguard import Bbr
from keel.results.errors import DeadlinePassed, PortTaken, ProcFailed, Refused
from keel.spec.model import MIN_MTU
from keel.system.files import disk_errors
from keel.values.types import RELAY_NETWORK, Endpoint, Secret, WgKey

STDIN = "/dev/stdin"
NO_KEY = "/dev/null"  # an empty key file makes `wg` remove the preshared key
USERSPACE_SECONDS = 10.0
"""wireguard-go usually creates its interface at once, but a busy machine may take longer."""
POLL_SECONDS = 0.1
FULL_BATCH = 65535  # the kernel's default for gso_max_segs
PING_SECONDS = 4.0  # TCP sends its first packet at least three times.
IN_USE = "Address already in use"
"""wireguard-go reports this error when the port is set. The kernel reports it when the link comes
up."""

_NO_KERNEL_WIREGUARD = ("Unknown device type", "Operation not supported")
_NO_KERNEL_INTERFACE = b"Protocol not supported"
_SELECT_BBR = " congctl bbr"
_FIRST_COMMAND_FAILED = "Command failed -:1"
_UNIT_LACKS_TUN = "Assertion failed"  # see AssertPathExists= in keel-wireguard@.service
_BACKENDS = {"wireguard": WgBackend.KERNEL, "tun": WgBackend.USERSPACE}


class WireGuardTools:
    def __init__(
        self,
        proc: Processes,
        units: Units,
        clock: Clock,
        *,
        root: Path = Path("/"),
        ping_port: int = CHANNEL_PORT,
    ) -> None:
        self._proc = proc
        self._units = units
        self._clock = clock
        self._ping_port = ping_port
        self._ipv6 = root / "proc/sys/net/ipv6"
        self._algorithms = root / "proc/sys/net/ipv4/tcp_available_congestion_control"
        self._counters = root / "proc/net"
        self._tun = root / "dev/net/tun"
        self._wireguard_go = root / "usr/bin/wireguard-go"

    def show(self, interface: str) -> WgDevice | None:
        link = self._link(interface)
        return None if link is None else self._device(interface, link)

    def interfaces(self) -> tuple[str, ...]:
        listed = self._proc.run(["wg", "show", "interfaces"], check=False).stdout
        return tuple(listed.decode("utf-8", "replace").split())

    def peers(self, interface: str) -> tuple[WgPeerState, ...]:
        done = self._proc.run(["wg", "show", interface, "dump"], check=False)
        return () if done.returncode else parse_dump(done.stdout.decode("utf-8", "replace"))[2]

    def outer_peers(
        self, interface: str, addresses: Iterable[IPv4Address | IPv6Address]
    ) -> Mapping[IPv4Address | IPv6Address, WgPeerState]:
        """Without another WireGuard interface, this runs only one program.

        Only an interface that carries one of the addresses is read. So an unrelated tunnel whose
        process hangs cannot stop the status or the sync.
        """
        others = set(self.interfaces()) - {interface}
        peers_of = functools.cache(self.peers)
        found = {}
        for address in addresses if others else ():
            route = self._proc.run(["ip", "route", "get", str(address)], check=False).stdout
            device = re.search(r" dev (\S+)", route.decode("utf-8", "replace"))
            if device and device[1] in others and (peer := peer_for(peers_of(device[1]), address)):
                found[address] = peer
        return found

    def _device(self, interface: str, link: LinkFacts) -> WgDevice:
        done = self._proc.run(["wg", "show", interface, "dump"])
        key, port, peers = parse_dump(done.stdout.decode("utf-8", "replace"))
        return WgDevice(
            name=interface,
            key=key,
            port=port,
            backend=_BACKENDS[link.kind],
            mtu=link.mtu,
            addresses=tuple(each.ip for each in link.addresses),
            peers=peers,
        )

    def check_support(self, interface: str) -> None:
        """The query makes the kernel load its module, if it has one."""
        done = self._proc.run(["wg", "show", interface, "listen-port"], check=False)
        if _NO_KERNEL_INTERFACE not in done.stderr:
            return
        try:
            os.close(os.open(self._tun, os.O_RDWR))
        except OSError as error:
            raise _no_tun(str(error.strerror).lower()) from error
        self._require_wireguard_go()

    def _require_wireguard_go(self) -> None:
        if not self._wireguard_go.exists():
            raise Refused(
                "no-wireguard",
                "the kernel has no WireGuard, and wireguard-go is not installed",
                "run `apt-get install wireguard-go`, then run the same command again",
            )

    def raise_interface(self, interface: str, *, port: int, mtu: int, private: Secret) -> WgDevice:
        """Create the interface if necessary, set its key, port and MTU, and bring it up.

        If the key is unchanged, the interface keeps its peers and sessions. Returns the device as
        it was before the changes.
        """
        mtu = max(mtu, MIN_MTU)
        current = self._link(interface)
        if current is None:
            self._create(interface)
        link, device = self._wait_for(interface, current)
        if link.mtu < MIN_MTU:  # The kernel has removed IPv6, and its switch, from the interface.
            self._proc.run(["ip", "link", "set", "dev", interface, "mtu", str(mtu)])
        self._enable_ipv6(interface)
        self._enable_ipv6("lo")  # etcd listens on ::1, and does not start without that address.
        if device.key is None:  # The interface is new, and nothing is known about its paths.
            self._set_batches(interface, link, allowed=False)
        key = [] if device.key == wg_pair(private).public else ["private-key", STDIN]
        listen = [] if device.port == port else ["listen-port", str(port)]
        try:
            if key or listen:
                stdin = _key_file(private) if key else b""
                self._proc.run(["wg", "set", interface, *listen, *key], stdin=stdin)
            if not link.up or link.mtu != mtu:
                self._proc.run(["ip", "link", "set", "dev", interface, "mtu", str(mtu), "up"])
        except ProcFailed as error:
            if IN_USE in error.stderr_tail:
                raise PortTaken(port) from error
            raise
        return device

    def set_address(
        self,
        interface: str,
        address: IPv6Address,
        prefix: IPv6Network,
        relay_address: IPv4Address | None = None,
        ipv4: IPv4Interface | None = None,
        *,
        bbr: bool = False,
    ) -> None:
        """Set the address as a /128 and route the prefix, then remove any other overlay address."""
        link = self._link(interface)
        wanted = IPv6Interface((address, 128))
        current = link.addresses if link is not None else ()
        for other in current:
            if other.ip == address and other != wanted:
                self._proc.run(["ip", "-6", "address", "del", str(other), "dev", interface])
        if wanted not in current:
            self._proc.run(["ip", "-6", "address", "add", str(wanted), "dev", interface, "nodad"])
        options = _SELECT_BBR if bbr else ""
        commands = [f"route replace {prefix} dev {interface}{options}"]
        if relay_address is not None:
            present = link.ipv4_addresses if link is not None else ()
            commands += _ipv4_commands(interface, relay_address, ipv4, present, options)
        self._run_batch(commands)
        for other in current:
            if other.ip != address:
                self._proc.run(["ip", "-6", "address", "del", str(other), "dev", interface])

    def _run_batch(self, commands: Iterable[str]) -> None:
        """Every sync runs these commands, so they share one process.

        The kernel loads BBR for the first route, unless it lacks the module or keel runs in an
        unprivileged container. The batch then ends before it has changed anything.
        """
        argv = ["ip", "-batch", "-"]
        script = "".join(f"{command}\n" for command in commands)
        try:
            self._proc.run(argv, stdin=script.encode())
        except ProcFailed as error:
            if _SELECT_BBR not in script or _FIRST_COMMAND_FAILED not in error.stderr_tail:
                raise
            self._proc.run(argv, stdin=script.replace(_SELECT_BBR, "").encode())

    def bbr(self, interface: str) -> Bbr:
        routes = self._proc.run(["ip", "-6", "route", "show", "dev", interface], check=False)
        if _SELECT_BBR.encode() in routes.stdout:
            return Bbr.ON
        with contextlib.suppress(OSError):  # Old kernels hide the list from a container.
            if "bbr" in self._algorithms.read_text().split():
                return Bbr.OFF
        return Bbr.MISSING

    def set_peer(self, interface: str, peer: WgPeer) -> None:
        """Add or change one peer. If the endpoint is None, WireGuard keeps the learned endpoint."""
        current = find_peer(self.show(interface), peer.key)
        argv = ["wg", "set", interface, "peer", peer.key]
        if peer.preshared is not None:
            argv += ["preshared-key", STDIN]
        elif current is not None and current.has_preshared:
            argv += ["preshared-key", NO_KEY]
        if peer.endpoint is not None:
            argv += ["endpoint", str(peer.endpoint)]
        argv += ["persistent-keepalive", str(peer.keepalive_seconds)]
        argv += ["allowed-ips", ",".join(allowed_ips(peer))]
        secret = _key_file(peer.preshared) if peer.preshared is not None else b""
        self._proc.run(argv, stdin=secret)

    def set_endpoint(self, interface: str, key: WgKey, endpoint: Endpoint) -> None:
        self._proc.run(["wg", "set", interface, "peer", key, "endpoint", str(endpoint)])

    def send_ping(self, address: IPv4Address | IPv6Address, port: int | None = None) -> None:
        """Send the first packet of a TCP connection to the channel, and close the socket.

        The channel's port is the one port that every member's firewall allows. The member's kernel
        responds, and this kernel then resets the connection. So the channel sees nothing of it.
        """
        family = socket.AF_INET if address.version == 4 else socket.AF_INET6
        with contextlib.suppress(OSError), socket.socket(family) as tcp:
            tcp.setblocking(False)
            tcp.connect_ex((str(address), port or self._ping_port))

    def responding(self, addresses: Collection[IPv6Address]) -> frozenset[IPv6Address]:
        results = in_parallel(self._responds, addresses)
        return frozenset(address for address, responds in results.items() if responds)

    def _responds(self, address: IPv6Address) -> bool:
        """Only a timeout speaks against the path. A refusal or a local error does not."""
        try:
            socket.create_connection((str(address), self._ping_port), PING_SECONDS).close()
        except OSError as error:
            return not isinstance(error, TimeoutError)
        return True

    def send_datagram(self, endpoint: Endpoint) -> None:
        """Relay addresses are IPv4 addresses. The send fails if the firewall drops the packet."""
        with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.sendto(b"keel", socket.MSG_DONTWAIT, (str(endpoint.host), endpoint.port))

    def fragmented_packets(self) -> int:
        with disk_errors(self._counters):
            ipv4, ipv6 = ((self._counters / name).read_text() for name in ("snmp", "snmp6"))
        return parse_fragmented(ipv4, ipv6)

    def set_batches(self, interface: str, *, allowed: bool) -> bool:
        link = self._link(interface)
        return link is not None and self._set_batches(interface, link, allowed=allowed)

    def remove_peer(self, interface: str, key: WgKey) -> None:
        self._proc.run(["wg", "set", interface, "peer", key, "remove"])

    def drop_interface(self, interface: str) -> None:
        link = self._link(interface)
        unit = _unit(interface)
        if self._units.state(unit).active not in ("inactive", "failed"):
            self._units.stop(unit)
        if link is not None and link.kind == "wireguard":
            self._proc.run(["ip", "link", "delete", "dev", interface])

    def _enable_ipv6(self, interface: str) -> None:
        """Enable IPv6, because a hardened host may have disabled it on all interfaces."""
        switch = self._ipv6 / "conf" / interface / "disable_ipv6"
        with disk_errors(switch):
            if switch.read_text().strip() != "0":
                switch.write_text("0\n")

    def _set_batches(self, interface: str, link: LinkFacts, *, allowed: bool) -> bool:
        """wireguard-go has no such option, but it batches only what it reads at once."""
        if _BACKENDS[link.kind] is WgBackend.KERNEL or (link.batch_packets > 1) == allowed:
            return False
        packets = FULL_BATCH if allowed else 1
        self._proc.run(["ip", "link", "set", "dev", interface, "gso_max_segs", str(packets)])
        return True

    def _link(self, interface: str) -> LinkFacts | None:
        """Return the interface, or None if it does not exist. Raises Refused if the kernel has no
        IPv6, or if the interface does not belong to WireGuard."""
        if not self._ipv6.exists():
            raise Refused(
                "no-ipv6",
                "IPv6 is disabled in this machine's kernel, but the mesh needs IPv6",
                "remove `ipv6.disable=1` from the kernel command line, and reboot. The networks"
                " between the members do not need IPv6",
            )
        try:
            done = self._proc.run(["ip", "-j", "-d", "address", "show", "dev", interface])
        except ProcFailed as error:
            if "does not exist" in error.stderr_tail or "Cannot find device" in error.stderr_tail:
                return None
            raise
        link = parse_link(done.stdout.decode("utf-8", "replace"))
        if link.kind not in _BACKENDS:
            raise Refused(
                "interface-taken",
                f"the interface {interface} already exists, and is not a WireGuard interface",
                "set network.wireguard.interface in the spec to another name",
            )
        return link

    def _create(self, interface: str) -> None:
        """Create the interface in the kernel. Without kernel support, start wireguard-go's unit."""
        try:
            self._proc.run(["ip", "link", "add", "dev", interface, "type", "wireguard"])
        except ProcFailed as error:
            if not any(text in error.stderr_tail for text in _NO_KERNEL_WIREGUARD):
                raise
            self._start_wireguard_go(interface)

    def _start_wireguard_go(self, interface: str) -> None:
        self._require_wireguard_go()
        try:
            self._units.start(_unit(interface))
        except ProcFailed as error:
            if _UNIT_LACKS_TUN in error.stderr_tail:
                raise _no_tun("no such file or directory") from error
            raise

    def _wait_for(self, interface: str, link: LinkFacts | None) -> tuple[LinkFacts, WgDevice]:
        """Wait for wireguard-go, which creates its interface and its socket after it starts."""
        deadline = Deadline.after(self._clock, USERSPACE_SECONDS)
        while True:
            link = link or self._link(interface)
            try:
                if link is not None:
                    return link, self._device(interface, link)
            except ProcFailed:
                if deadline.passed(self._clock):
                    raise
            if deadline.passed(self._clock):
                raise DeadlinePassed(f"bringing up {interface}", _unit(interface))
            self._clock.sleep(POLL_SECONDS)


def _ipv4_commands(
    interface: str,
    relay: IPv4Address,
    own: IPv4Interface | None,
    present: tuple[IPv4Interface, ...],
    options: str,
) -> list[str]:
    """Return the commands for `ip -batch` that set the IPv4 addresses and route their networks.

    A relayed packet is larger than the interface's MTU. With the locked MTU of the route, the
    kernel passes it to WireGuard without fragments. `options` are for the route of `own`.

    A MASQUERADE rule ignores the source of a route. It takes the address whose subnet contains the
    destination, or else the first address. So each of two addresses has its network's prefix.
    """
    wanted = [IPv4Interface(relay)]
    routes = [f"{RELAY_NETWORK} dev {interface} mtu lock {RELAYED_PACKET}"]
    if own is not None:
        # With two addresses, each route must name its source. The kernel deletes such a route
        # together with that address.
        wanted = [IPv4Interface((relay, RELAY_NETWORK.prefixlen)), own]
        routes[0] += f" src {relay}"
        routes.append(f"{own.network} dev {interface} src {own.ip}{options}")
    # An old address goes first, because the kernel would delete a new address in its subnet too.
    # An address that only gets another prefix goes last, so that its connections have no gap.
    kept = {address.ip for address in wanted}
    obsolete = [address for address in present if address not in wanted]
    missing = [address for address in wanted if address not in present]
    return [
        *(f"address del {old} dev {interface}" for old in obsolete if old.ip not in kept),
        *(f"address replace {new} dev {interface} noprefixroute" for new in missing),
        *(f"address del {old} dev {interface}" for old in obsolete if old.ip in kept),
        *(f"route replace {route}" for route in routes),
    ]


def _no_tun(cause: str) -> Refused:
    return Refused(
        "no-wireguard",
        f"the kernel has no WireGuard, and wireguard-go cannot open /dev/net/tun: {cause}",
        "run `modprobe wireguard`. In a container, run that command on the host, or give the"
        " container the device /dev/net/tun. Then run the same command again",
    )


def _unit(interface: str) -> str:
    return f"keel-wireguard@{interface}.service"


def _key_file(secret: Secret) -> bytes:
    return base64.b64encode(secret.reveal()) + b"\n"
