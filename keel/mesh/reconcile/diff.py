"""Compares an observed node with its spec, and plans the steps of `keel spec apply`. Pure.

Peers are not compared. They follow from the roster, and the sync keeps them up to date.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.formats import codec
from keel.mesh.etcd.local import plan as local_plan
from keel.mesh.etcdpki.renewal_policy import CERTIFICATE_SOON
from keel.mesh.membership import announced
from keel.mesh.node import pending_change
from keel.mesh.node.pending_change import Settings, settings_of
from keel.ports import CHANNEL_PORT, UnitState, WgDevice
from keel.ports.wireguard import Bbr
from keel.results.outcome import Plan, Step
from keel.spec.model import Spec, Switch, TcpBound
from keel.values.types import Capability

ABSENT = "-"
UNITS = "units"
CERTIFICATES = "etcd.certificates"

ETCD_NOW: Mapping[str, str] = {
    local_plan.Action.REMOVE_STRAY: "empty member of etcd-server",
    local_plan.Action.ISSUE_LEAF: "missing or outdated",
    local_plan.Action.ENABLE_SPEC: "disabled",
    local_plan.Action.SET_DATA_ASIDE: "abandoned",
    local_plan.Action.MARK_DATA: "missing",
    local_plan.Action.WRITE_DROP_IN: "drop-in missing or outdated",
    local_plan.Action.INSTALL_FILES: "missing or outdated",
    local_plan.Action.START_ETCD: "not started or not enabled by keel",
    local_plan.Action.MARK_FORMED: "not recorded as formed",
}
"""For each step of etcd's plan, the state that makes the step necessary."""


class Action(StrEnum):
    """The steps of apply's Plan, in the order in which they are taken."""

    INSTALL_UNITS = "lay-units"
    RESET = "change-network"  # Starts a pending change. Unrelated to a reset of etcd.
    WRITE_CHANNEL = "write-channel-address"
    RAISE = "raise-interface"  # Brings up the interface, or corrects its settings.
    BOUND_TCP = "bound-tcp"  # Limits TCP's retransmissions on the whole host.
    UNBOUND_TCP = "unbound-tcp"
    ENABLE = "enable-unit"
    KEEP_CHANNELS = "keep-channels"  # Saves a copy of the alert channels.
    WRITE_HOSTS = "write-hosts"
    ANNOUNCE = "publish-site"  # The value is a part of the JSON output.
    SERVICES = "declare-services"


FIXED_STEPS: Mapping[Action | None, str] = {
    Action.INSTALL_UNITS: "update keel's files that are from no package, and restart the channel",
    Action.BOUND_TCP: "limit this host's TCP retransmissions",
    Action.SERVICES: "declare this node's services as in the spec",
    Action.UNBOUND_TCP: "remove the limit on this host's TCP retransmissions",
    Action.KEEP_CHANNELS: (
        "keep the alert channels as a fallback, in case the spec becomes unreadable"
    ),
}


class NodeView(Struct, frozen=True, kw_only=True):
    address: IPv6Address
    device: WgDevice | None
    tcp_bound: str
    capability: Capability
    units: Mapping[str, UnitState]
    channel_drop_in: bytes | None
    bbr: Bbr = Bbr.MISSING
    in_force: Settings | None = None  # None before the interface was first brought up.
    channels_kept: bool = True  # The saved copy of monitor.channels matches the spec.
    awaits_confirmation: bool = False  # A network change is pending.
    units_outdated: bool = False  # The files in /usr/local are not those of this installation.
    hosts_outdated: bool = False  # keel's block in /etc/hosts does not match the members.
    services_outdated: bool = False  # The services' drop-ins or credentials do not match.
    facts: announced.Facts | None = None  # What this node has announced, unless it was removed.


class Difference(Struct, frozen=True):
    name: str
    now: str
    wanted: str
    action: Action | None = None


def differences(spec: Spec, view: NodeView) -> tuple[Difference, ...]:
    compared = (*_interface(spec, view), *_access(spec, view), *_machine(spec, view))
    return tuple(sorted((d for d in compared if d.now != d.wanted), key=lambda d: d.name))


def decide(spec: Spec, view: NodeView) -> Plan:
    changes = differences(spec, view)
    steps = (
        Step(action=action, subject=change.name.removeprefix("unit."), why=_describe_step(change))
        for action in Action
        for change in changes
        if change.action is action
    )
    return Plan(steps=tuple(steps))


def _describe_step(change: Difference) -> str:
    """Return the step that removes a difference, in the imperative."""
    match change.action:
        case action if action in FIXED_STEPS:
            return FIXED_STEPS[action]
        case Action.WRITE_CHANNEL:
            return f"set the channel's address to {change.wanted}"
        case Action.ENABLE:
            return f"enable and start {change.name.removeprefix('unit.')}"
        case Action.WRITE_HOSTS if change.wanted == Switch.OFF:
            return "remove the members' names from /etc/hosts"
        case Action.WRITE_HOSTS:
            return "update the members' names in /etc/hosts"
        case Action.ANNOUNCE:
            return f"announce {change.name} to the other members"
        case Action.RAISE if change.name == "bbr":
            return f"turn {change.wanted} BBR for new TCP connections inside the mesh"
        case Action.RESET if change.name in pending_change.ACCESS_SETTINGS:
            if change.wanted == ABSENT:
                return f"turn off network.{change.name}"
            return f"set network.{change.name} to {change.wanted}"
        case _:
            return _describe_interface_step(change)


def _describe_interface_step(change: Difference) -> str:
    setting = change.name.removeprefix("wireguard.").replace("mtu", "MTU")
    if setting == "interface":
        return f"bring up the WireGuard interface {change.wanted}"
    if change.now == ABSENT:
        return f"set the WireGuard {setting} to {change.wanted}"
    return f"change the WireGuard {setting} from {change.now} to {change.wanted}"


def _interface(spec: Spec, view: NodeView) -> Iterator[Difference]:
    wireguard = spec.network.wireguard
    device = view.device
    # A change in the spec must be confirmed. An interface that has only drifted is corrected.
    guarded = pending_change.differences(view.in_force, settings_of(spec)) if view.in_force else ()
    in_force = view.in_force or settings_of(spec)
    pairs = {
        "endpoints": (_endpoints(in_force), _endpoints(settings_of(spec))),
        "interface": (device and device.name, wireguard.interface),
        "port": (device and str(device.port), str(wireguard.port)),
        "mtu": (device and str(device.mtu), str(wireguard.mtu)),
        "address": (device and " ".join(map(str, device.addresses)), str(view.address)),
    }
    # Only an invite's temporary peer has a preshared key, and that peer needs no keepalive.
    peers = device.peers if device else ()
    keepalives = sorted({peer.keepalive_seconds for peer in peers if not peer.has_preshared})
    if keepalives:
        pairs["keepalive"] = (" ".join(map(str, keepalives)), str(wireguard.keepalive))
    for name, (now, wanted) in pairs.items():
        action = Action.RESET if name in guarded else Action.RAISE
        # Somebody may have set the spec's new value on the interface by hand. The next sync would
        # undo that, so the last confirmed value is shown as the current one.
        is_by_hand = name in guarded and now == wanted and not view.awaits_confirmation
        shown = str(getattr(in_force, name)) if is_by_hand else now
        yield Difference(f"wireguard.{name}", shown or ABSENT, wanted, action)


def _access(spec: Spec, view: NodeView) -> Iterator[Difference]:
    both = (view.in_force or settings_of(spec), settings_of(spec))
    now, wanted = (str(settings.ipv4_range or ABSENT) for settings in both)
    yield Difference("ipv4_range", now, wanted, Action.RESET)
    now, wanted = (",".join(settings.bridges or ()) or ABSENT for settings in both)
    yield Difference("bridges", now, wanted, Action.RESET)


def _machine(spec: Spec, view: NodeView) -> Iterator[Difference]:
    yield _tcp_bound(spec, view)
    # A kernel without BBR's module is no difference, because `apply` may be unable to load it.
    if view.device and view.bbr is not Bbr.MISSING:
        yield Difference("bbr", view.bbr.value, spec.network.bbr.value, Action.RAISE)
    yield _channel_address(view)
    yield _alert_channels(spec, view)
    if view.facts is not None and not spec.unread:
        site, wanted_site = view.facts.site or ABSENT, spec.node.site or ABSENT
        if site != wanted_site:
            yield Difference("node.site", site, wanted_site, Action.ANNOUNCE)
        if view.services_outdated or view.facts.services_digest != announced.digest_of(
            spec.services
        ):
            yield Difference("services", "outdated", _names(spec.services), Action.SERVICES)
    if view.hosts_outdated:
        wanted = spec.network.hosts_file
        block = "missing or outdated" if wanted is Switch.ON else Switch.ON.value
        yield Difference("hosts_file", block, wanted=wanted.value, action=Action.WRITE_HOSTS)
    if view.units_outdated:
        yield Difference(UNITS, "outdated", "those of this keel", Action.INSTALL_UNITS)
    for unit, state in view.units.items():
        now = f"{state.enabled}, {state.active}"
        yield Difference(f"unit.{unit}", now, wanted="enabled, active", action=Action.ENABLE)


def _names(services: Iterable[str]) -> str:
    return ",".join(sorted(services)) or ABSENT


def _tcp_bound(spec: Spec, view: NodeView) -> Difference:
    now = "off" if view.tcp_bound == "off" else "on"
    if spec.network.tcp_bound is TcpBound.OFF:
        wanted = "off"
    elif spec.network.tcp_bound is TcpBound.HOST and view.capability is Capability.ETCD:
        wanted = "on"
    else:
        wanted = now
    action = Action.UNBOUND_TCP if wanted == "off" else Action.BOUND_TCP
    return Difference(name="tcp_bound", now=now, wanted=wanted, action=action)


def _channel_address(view: NodeView) -> Difference:
    drop_in = (view.channel_drop_in or b"").decode(errors="replace")
    addresses = re.findall(r"^ListenStream=(.*)", drop_in, re.MULTILINE) or [""]
    now = addresses[-1] or ABSENT
    wanted = f"[{view.address}]:{CHANNEL_PORT}"
    return Difference(name="channel.listen", now=now, wanted=wanted, action=Action.WRITE_CHANNEL)


def _alert_channels(spec: Spec, view: NodeView) -> Difference:
    """Only the number of channels is shown, because a webhook's URL may contain a secret."""
    wanted = f"{len(spec.monitor.channels)} as in the spec"
    now = wanted if view.channels_kept else "outdated copy"
    return Difference(name="monitor.channels", now=now, wanted=wanted, action=Action.KEEP_CHANNELS)


def etcd_differences(plan: Plan) -> Iterator[Difference]:
    for step in plan.steps:
        _, name, wanted = local_plan.TARGETS[step.action]
        yield Difference(name=name, now=ETCD_NOW[step.action], wanted=wanted)


def certificate_differences(
    failures: Iterable[str], expiries: Mapping[str, datetime], now: datetime
) -> tuple[Difference, ...]:
    """Return one difference for all failed renewals and all certificates that expire soon."""
    problems = [*failures]
    for kind, expiry in expiries.items():
        if expiry - now < CERTIFICATE_SOON:
            verb = "expires" if expiry > now else "expired"
            problems.append(f"the {kind} certificate {verb} at {codec.format_time(expiry)}")
    if not problems:
        return ()
    return (Difference(name=CERTIFICATES, now="; ".join(problems), wanted="renewed in time"),)


def _endpoints(settings: Settings) -> str:
    return ",".join(pending_change.all_endpoints(settings)) or "auto"
