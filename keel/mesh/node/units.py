"""keel's own systemd units: enabled, started, stopped, woken."""

from collections.abc import Mapping
from ipaddress import IPv6Address

from msgspec import Struct

from keel import unit_names
from keel.errors import ProcFailed, Refused
from keel.mesh.node import last_pass
from keel.ports import CHANNEL_PORT, Host, UnitState

MASKED = "is masked"


def install_channel_address(host: Host, address: IPv6Address) -> None:
    """Bind the channel's socket to the overlay address alone."""
    text = drop_in(address)
    if host.files.read(host.paths.channel_drop_in) == text:
        return
    host.files.make_dir(host.paths.channel_drop_in.parent, mode=0o755)
    host.files.write(host.paths.channel_drop_in, text, mode=0o644)
    _reload_if_stale(host)


def drop_in(address: IPv6Address) -> bytes:
    return (
        "# Written by keel; follows the overlay address.\n"
        f"[Socket]\nListenStream=\nListenStream=[{address.compressed}]:{CHANNEL_PORT}\n"
    ).encode()


def _reload_if_stale(host: Host) -> None:
    """A daemon-reload takes half a second, and a unit that is not loaded yet needs none."""
    if host.units.state(unit_names.CHANNEL_SOCKET).stale:
        host.units.reload_configuration()


class OwnUnits(Struct, frozen=True, kw_only=True):
    """Whether the channel listens, the faults of keel's other units, and the state of etcd's."""

    listens: bool
    wrong: Mapping[str, str]
    states: Mapping[str, UnitState]
    etcd: UnitState


def inspect_units(host: Host) -> OwnUnits:
    names = (*unit_names.ENABLED_UNITS, *unit_names.PASSES)
    etcd, *own = host.units.states(unit_names.ETCD_UNIT, *names)
    states = dict(zip(names, own, strict=True))
    faults = {unit: _fault(unit, state) for unit, state in states.items()}
    return OwnUnits(
        listens=states[unit_names.CHANNEL_SOCKET].active == "active",
        wrong={unit: why for unit, why in faults.items() if why},
        states=states,
        etcd=etcd,
    )


def _fault(unit: str, state: UnitState) -> str:
    """keel-mesh.service need not be active: every sync does its work."""
    if state.enabled.startswith("masked"):
        return MASKED
    if state.active == "failed" and unit != unit_names.CHANNEL_SOCKET:
        return "failed"
    if unit in unit_names.ENABLED_UNITS and state.enabled != "enabled":
        return "is not enabled: no boot starts it"
    return "does not run" if unit in unit_names.TIMERS and state.active == "inactive" else ""


def unmask_hint(unit: str, state: UnitState) -> str:
    """keel never removes an operator's mask."""
    option = " --runtime" if state.enabled == "masked-runtime" else ""
    return f"`systemctl unmask{option} {unit}`, then `keel spec apply`"


def refuse_masked(host: Host) -> None:
    """systemd cannot enable or start a masked unit."""
    names = unit_names.ENABLED_UNITS
    for unit, state in zip(names, host.units.states(*names), strict=True):
        if _fault(unit, state) == MASKED:
            raise Refused("unit-masked", f"{unit} {MASKED}", unmask_hint(unit, state))


def listens(host: Host) -> bool:
    return host.units.state(unit_names.CHANNEL_SOCKET).active == "active"


def start_channel(host: Host) -> None:
    try:
        host.units.start(unit_names.CHANNEL_SOCKET)
    except ProcFailed as error:
        host.console.say(
            f"the channel does not listen: {error.summary()}: see who has TCP port {CHANNEL_PORT},"
            " `ss -ltnp`; the timer tries again"
        )


def start_units(host: Host) -> None:
    # An interrupted run may have written the drop-in. Check first: enabling makes all units stale.
    _reload_if_stale(host)
    _enable_units(host)
    last_pass.note_tend(host)
    start_channel(host)
    host.units.start(*unit_names.TIMERS, unit_names.MESH_UNIT, block=False)


def _enable_units(host: Host) -> None:
    """systemd reports a loaded unit as disabled until the next reload. The units of a node that
    joins are not loaded yet, so a join needs no reload."""
    host.units.enable(*unit_names.ENABLED_UNITS)
    if any(state.enabled != "enabled" for state in host.units.states(*unit_names.ENABLED_UNITS)):
        host.units.reload_configuration()


def kick_sync(host: Host) -> None:
    host.units.start(unit_names.SYNC_UNIT, block=False)


def kick_tend(host: Host) -> None:
    """Run a tend now. If one is running, systemd starts no second: then the fast timer does."""
    host.units.start(unit_names.TEND_UNIT, unit_names.FAST_TIMER, block=False)


def stop_units(host: Host) -> None:
    host.units.stop(unit_names.FAST_TIMER)  # usually a pass stops it
    for unit in (
        *unit_names.TIMERS,
        unit_names.CHANNEL_SOCKET,
        *unit_names.PULLED_IN,
        unit_names.MESH_UNIT,
    ):
        if unit not in unit_names.PULLED_IN:
            host.units.disable(unit)
        host.units.stop(unit)
    for unit in unit_names.PASSES:  # a running pass would find no mesh, and fail
        host.units.stop(unit)
