"""Compares an observed node with its spec, and plans the steps of `keel spec apply`. Pure.

Peers are left out: they follow from the roster, and the sync keeps them.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel import codec
from keel.mesh.etcd.local import plan as local_plan
from keel.mesh.etcdpki.renewalpolicy import CERTIFICATE_SOON
from keel.mesh.node import pending_change
from keel.mesh.node.pending_change import Settings, settings_of
from keel.outcome import Plan, Step
from keel.ports import CHANNEL_PORT, UnitState, WgDevice
from keel.spec.model import Spec, TcpBound
from keel.types import Capability, Endpoint

ABSENT = "-"
CERTIFICATES = "etcd.certificates"


class Action(StrEnum):
    """The steps of apply's Plan, in the order in which they are done."""

    RESET = "change-network"
    WRITE_CHANNEL = "write-channel-address"
    RAISE = "raise-interface"
    BOUND_TCP = "bound-tcp"
    UNBOUND_TCP = "unbound-tcp"
    ENABLE = "enable-unit"
    KEEP_CHANNELS = "keep-channels"


class NodeView(Struct, frozen=True, kw_only=True):
    address: IPv6Address
    device: WgDevice | None
    tcp_bound: str
    capability: Capability
    units: Mapping[str, UnitState]
    channel_drop_in: bytes | None
    in_force: Settings | None = None  # None before the interface was first raised
    channels_kept: bool = True  # the saved copy of monitor.channels matches the spec


class Difference(Struct, frozen=True):
    name: str
    now: str
    wanted: str
    action: Action | None = None


def differences(spec: Spec, view: NodeView) -> tuple[Difference, ...]:
    compared = (*_interface(spec, view), *_machine(spec, view))
    return tuple(sorted((d for d in compared if d.now != d.wanted), key=lambda d: d.name))


def decide(spec: Spec, view: NodeView) -> Plan:
    changes = differences(spec, view)
    steps = (
        Step(action=action, subject=d.name.removeprefix("unit."), why=f"{d.now} -> {d.wanted}")
        for action in Action
        for d in changes
        if d.action is action
    )
    return Plan(steps=tuple(steps))


def _interface(spec: Spec, view: NodeView) -> Iterator[Difference]:
    wireguard, device = spec.network.wireguard, view.device
    # A changed setting has to be confirmed; an interface that merely drifted is just put right.
    guarded = pending_change.differences(view.in_force, settings_of(spec)) if view.in_force else ()
    in_force = (view.in_force or settings_of(spec)).endpoints
    pairs = {
        "endpoints": (_endpoints(in_force), _endpoints(wireguard.endpoints)),
        "interface": (device and device.name, wireguard.interface),
        "port": (device and str(device.port), str(wireguard.port)),
        "mtu": (device and str(device.mtu), str(wireguard.mtu)),
        "address": (device and " ".join(map(str, device.addresses)), str(view.address)),
    }
    # only an invite's temporary peer has a preshared key, and it needs no keepalive
    peers = device.peers if device else ()
    keepalives = sorted({peer.keepalive_seconds for peer in peers if not peer.has_preshared})
    if keepalives:
        pairs["keepalive"] = (" ".join(map(str, keepalives)), str(wireguard.keepalive))
    for name, (now, wanted) in pairs.items():
        action = Action.RESET if name in guarded else Action.RAISE
        yield Difference(name=f"wireguard.{name}", now=now or ABSENT, wanted=wanted, action=action)


def _machine(spec: Spec, view: NodeView) -> Iterator[Difference]:
    bound = "off" if view.tcp_bound == "off" else "on"
    is_bound = spec.network.tcp_bound is TcpBound.HOST and view.capability is Capability.ETCD
    want = "off" if spec.network.tcp_bound is TcpBound.OFF else "on" if is_bound else bound
    action = Action.UNBOUND_TCP if want == "off" else Action.BOUND_TCP
    yield Difference(name="tcp_bound", now=bound, wanted=want, action=action)
    drop_in = (view.channel_drop_in or b"").decode(errors="replace")
    addresses = re.findall(r"^ListenStream=(.*)", drop_in, re.MULTILINE) or [""]
    now, want = addresses[-1] or ABSENT, f"[{view.address}]:{CHANNEL_PORT}"
    yield Difference(name="channel.listen", now=now, wanted=want, action=Action.WRITE_CHANNEL)
    want = f"the spec's {len(spec.monitor.channels)}"  # only a count: a URL may hold a secret
    now = want if view.channels_kept else "as before the last edit"
    yield Difference(name="monitor.channels", now=now, wanted=want, action=Action.KEEP_CHANNELS)
    for unit, state in view.units.items():
        now, want = f"{state.enabled}, {state.active}", "enabled, active"
        yield Difference(name=f"unit.{unit}", now=now, wanted=want, action=Action.ENABLE)


def etcd_differences(plan: Plan) -> Iterator[Difference]:
    for step in plan.steps:
        _, name, wanted = local_plan.TARGETS[step.action]
        yield Difference(name=name, now=step.why, wanted=wanted)


def certificate_differences(
    failures: Iterable[str], ends: Mapping[str, datetime], now: datetime
) -> tuple[Difference, ...]:
    """One difference for all failed renewals and all certificates that expire within a week."""
    problems = [*failures]
    for kind, end in ends.items():
        if end - now < CERTIFICATE_SOON:
            problems.append(f"the {kind} certificate ends {codec.format_time(end)}")
    if not problems:
        return ()
    return (Difference(name=CERTIFICATES, now="; ".join(problems), wanted="renewed in time"),)


def _endpoints(endpoints: tuple[Endpoint, ...]) -> str:
    return ",".join(map(str, endpoints)) or "auto"
