"""Lets wireguard-go send packets in batches, unless a path of this node would lose them.

Batches save most of wireguard-go's CPU time. But if the packets exceed the path's MTU, the kernel
rejects a batch, although it fragments a single packet. wireguard-go then drops the batch, so pings
pass while transfers stall (seen in 0.0.20231211).

TCP resends a lost packet outside any batch, so a stalled transfer always causes fragments. keel
watches the kernel's count of fragmented packets instead of the routes' MTUs, because the count also
covers policy routing and the larger packets that this node relays. Fragments of other programs stop
the batches too, which costs only speed.

Invariants:
* (B1) A new interface sends no batches (keel.system.wireguard), because a join has no path finder.
* The first check after a fragment stops the batches, also if the fragment is older than this
  process.
"""

from keel.ports import Deadline, Host

PERIOD_SECONDS = 60  # The setting is repeated, because wireguard-go may have restarted (B1).
HOLD_SECONDS = 900  # The tend's full-size pings renew the hold every five minutes.


class Batches:
    """Switches the batches for the path finder. The kernel's WireGuard is never changed."""

    def __init__(self, host: Host, interface: str) -> None:
        self._host = host
        self._interface = interface
        self._fragmented = 0
        self._allowed_from = Deadline.after(host.clock, PERIOD_SECONDS)

    def check(self, *, uses_relay: bool) -> None:
        host = self._host
        fragmented = host.wireguard.fragmented_packets()
        if fragmented != self._fragmented:
            self._stop("this machine has fragmented packets that exceeded a path's MTU")
            self._fragmented = fragmented
        elif uses_relay and host.files.exists(host.paths.cannot_relay):
            # The rule in firewall.rules_without_relay mistakes some batches for circling packets.
            self._stop("this node uses a relay, and its kernel has rejected the relay's rules")
        elif self._allowed_from.passed(host.clock):
            self._allow()

    def _stop(self, cause: str) -> None:
        self._allowed_from = Deadline.after(self._host.clock, HOLD_SECONDS)
        if self._host.wireguard.set_batches(self._interface, allowed=False):
            self._host.console.say(f"wireguard-go sends no batches of packets, because {cause}.")

    def _allow(self) -> None:
        self._allowed_from = Deadline.after(self._host.clock, PERIOD_SECONDS)
        if self._host.wireguard.set_batches(self._interface, allowed=True):
            self._host.console.say("wireguard-go sends batches of packets.")
