"""Sends from a spare UDP port while a NAT router may have a stale translation for the usual port.

Some routers keep translating a flow to their previous public address for as long as its packets
keep coming, and WireGuard never stops sending. Another source port is a new flow for the router.

In a *trial*, nftables translates WireGuard's source port for a few seconds. An endpoint that
responds keeps the spare port until the router has forgotten the old flow.

Invariants:
* WireGuard keeps listening on its own port, so a forwarded port keeps working. A packet that
  arrives on that port ends the translation for its sender.
* Only packets to advertised public endpoints are translated. Those endpoints accept any source
  port, so a trial does not delay the return after an ordinary outage.
* (S1) The kernel ends every translation by a timeout, even if keel is killed.
"""

from collections.abc import Collection, Iterable, Mapping

from keel.mesh.invite.fallback import public
from keel.mesh.membership.members import Member
from keel.mesh.node.snapshot import Node
from keel.mesh.reach.endpoints import advertised_endpoints
from keel.mesh.reach.path_policy import CHECK_SECONDS, Track
from keel.ports import Host
from keel.results.errors import ProcFailed
from keel.values.types import Endpoint

SILENT_CHECKS = 24  # Most outages end within these two minutes.
PERIOD_CHECKS = 9  # The search repeats every 2 or 4 checks, so each trial meets other endpoints.
TRIAL_SECONDS = 12  # two attempts at a handshake
KEEP_SECONDS = 360  # Linux forgets an idle flow after two minutes, and other routers after five.
PORTS = range(61000, 65536)  # Linux gives sockets only lower ports.

DELETE_TABLE = "table ip keel\ndelete table ip keel\n"  # This works even without a table.

# The kernel translates only a flow that is new to it, and in a zone of its own the flow is new.
# Unlike `udp sport set`, these rules also load in an unprivileged container.
_RULES = """\
table ip keel {{
  set tried {{
    type ipv4_addr . inet_service; flags dynamic, timeout; timeout {trial}s;
    elements = {{ {endpoints} }}
  }}
  set kept {{
    type ipv4_addr . inet_service; flags dynamic, timeout; timeout {keep}s;
  }}
  chain outgoing {{
    type filter hook output priority raw; policy accept;
    udp sport {port} ip daddr . udp dport @tried ct original zone set {spare}
    udp sport {port} ip daddr . udp dport @kept ct original zone set {spare}
  }}
  chain translate {{
    type nat hook postrouting priority srcnat - 10; policy accept;
    udp sport {port} ct original zone {spare} masquerade to :{spare}
  }}
  chain incoming {{
    type filter hook prerouting priority raw; policy accept;
    udp dport {spare} ip saddr . udp sport @tried add @kept {{ ip saddr . udp sport }}
    udp dport {port} delete @tried {{ ip saddr . udp sport }}
    udp dport {port} delete @kept {{ ip saddr . udp sport }}
  }}
}}
"""


class SparePort:
    """Starts the trials for the path finder, and deletes the table after the last one."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._checks: int | None = None  # since the last trial

    def count_check(self) -> None:
        if self._checks is None:
            return
        self._checks += 1
        if self._checks * CHECK_SECONDS > TRIAL_SECONDS + KEEP_SECONDS:
            self._checks = None
            delete_table(self._host)

    def try_if_due(self, node: Node, tracks: Mapping[Member, Track], port: int) -> None:
        """Start a trial if this node is behind NAT, and has lost all public members."""
        host = self._host
        if self._checks is not None and self._checks < PERIOD_CHECKS:
            return
        if all(track.quiet_checks < SILENT_CHECKS for track in tracks.values()):
            return
        advertised = advertised_endpoints(host, node)
        lost = lost_endpoints((track, advertised[member.key]) for member, track in tracks.items())
        if not lost or _public_ipv4(host.machine.underlay_endpoints(port)):
            return
        # The port of an earlier trial may have a stale translation too.
        spare = PORTS[int.from_bytes(host.random.bytes(2)) % len(PORTS)]
        outcome = "Also trying other source ports, in case the router has a stale translation."
        try:
            host.proc.run(("nft", "-f", "-"), stdin=rules(lost, port=port, spare=spare).encode())
        except ProcFailed as error:
            outcome = f"Cannot try other source ports: {error.summary()}"
        if self._checks is None:
            host.console.say(f"No public member responds. {outcome}")
        self._checks = 0


def lost_endpoints(members: Iterable[tuple[Track, Collection[Endpoint]]]) -> tuple[Endpoint, ...]:
    """Return the members' public endpoints, unless one of those members was heard recently. Pure.

    A member that is heard in the local network or over IPv6 proves nothing about the router.
    """
    lost: list[Endpoint] = []
    for track, advertised in members:
        endpoints = _public_ipv4(advertised)
        if track.quiet_checks >= SILENT_CHECKS:
            lost += endpoints
        elif endpoints and track.heard_at and _public_ipv4([track.heard_at]):
            return ()
    return tuple(dict.fromkeys(lost))


def rules(endpoints: Iterable[Endpoint], *, port: int, spare: int) -> str:
    """Return the input for `nft -f -` that starts a trial. Pure."""
    return DELETE_TABLE + _RULES.format(
        endpoints=", ".join(f"{each.host} . {each.port}" for each in endpoints),
        port=port,
        spare=spare,
        trial=TRIAL_SECONDS,
        keep=KEEP_SECONDS,
    )


def delete_table(host: Host) -> None:
    """A failure does no harm (S1)."""
    host.proc.run(("nft", "-f", "-"), stdin=DELETE_TABLE.encode(), check=False)


def _public_ipv4(endpoints: Iterable[Endpoint]) -> list[Endpoint]:
    return [each for each in public(endpoints) if each.host.version == 4]
