"""Starts and stops the proxy for the two kinds of clients that etcd cannot serve itself.

* Clients on IPv4, where etcd does not listen.
* This node's containers on an IPv6 bridge. systemd filters a reply after nftables has restored the
  container's address, so etcd's IPAddressDeny= would drop the reply. keel does not know a bridge's
  subnet. keel.mesh.wireguard.access_rules therefore redirects these clients to BRIDGE_PORT.

keel.system.tcp_proxy passes each connection to [::1]. TLS still ends in etcd, which therefore needs
neither another setting nor a restart when an address or a bridge comes or goes.

Invariants:
* The socket runs only with the addresses in its drop-in: it stops before that file changes.
* A node without the drop-in and without an address asks systemd nothing.
"""

from ipaddress import IPv4Address, IPv6Address

from keel.places.unit_names import ETCD_PROXY_SOCKET, ETCD_PROXY_UNIT
from keel.ports import Host
from keel.ports.etcd import BRIDGE_PORT, CLIENT_PORT
from keel.results.errors import ProcFailed

REMEDY = (
    f"if `ss -ltnp` shows that another program uses port {CLIENT_PORT} or {BRIDGE_PORT} on all"
    " addresses, give that program a single address. Then run `keel mesh sync`"
)


def listen(host: Host, *, ipv4: IPv4Address | None, for_bridges: IPv6Address | None) -> None:
    """Listen on the given addresses, of which there must be at least one.

    The socket is never enabled, because `keel mesh up` and every sync call this function.
    """
    path = host.paths.etcd_proxy_drop_in
    text = b"# Written by keel; follows the addresses in the mesh.\n[Socket]\nListenStream=\n"
    if ipv4:
        text += f"ListenStream={ipv4}:{CLIENT_PORT}\n".encode()
    if for_bridges:
        text += f"ListenStream=[{for_bridges}]:{BRIDGE_PORT}\n".encode()
    installed = host.files.read(path)
    if installed != text:
        if installed is not None:
            _stop(host)  # The old file stays, so a rollback needs no space on the disk.
        host.files.make_dir(path.parent, mode=0o755)
        host.files.write(path, text, mode=0o644)
    state = host.units.state(ETCD_PROXY_SOCKET)
    if state.active == "active" or state.enabled.startswith("masked"):
        return
    if state.stale:
        host.units.reload_configuration()
    try:
        host.units.start(ETCD_PROXY_SOCKET)
    except ProcFailed as error:  # The mesh works without the socket, and the status warns.
        host.console.say(f"Failed to start {ETCD_PROXY_SOCKET}: {error.summary()}")
        host.console.say(f"To fix that: {REMEDY}.")


def close(host: Host) -> None:
    if host.files.exists(host.paths.etcd_proxy_drop_in):
        _stop(host)
        host.files.remove(host.paths.etcd_proxy_drop_in)


def is_down(host: Host) -> bool:
    """Whether the socket should listen, but does not. A mask is the operator's decision."""
    if not host.files.exists(host.paths.etcd_proxy_drop_in):
        return False
    state = host.units.state(ETCD_PROXY_SOCKET)
    return state.active != "active" and not state.enabled.startswith("masked")


def _stop(host: Host) -> None:
    host.units.stop(ETCD_PROXY_SOCKET)
    host.units.stop(ETCD_PROXY_UNIT)
