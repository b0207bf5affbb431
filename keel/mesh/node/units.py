"""Enables, starts, stops and inspects keel's own systemd units."""

from ipaddress import IPv6Address

from keel.mesh.node import last_pass
from keel.mesh.node.unit_states import (
    FAILED,
    FINISH_INSTALLATION,
    HELD,
    MASKED,
    SKIPPED,
    OwnUnits,
    unmask_remedy,
)
from keel.places import unit_names
from keel.ports import CHANNEL_PORT, Host, UnitState
from keel.results.errors import ProcFailed, Refused

_MAY_BE_SKIPPED = (unit_names.TEND_UNIT, unit_names.FAST_UNIT)
"""Their own conditions skip these units on a member that has no work for them."""


def install_channel_address(host: Host, address: IPv6Address) -> None:
    """Bind the channel's socket to this node's mesh address only."""
    text = drop_in(address)
    if host.files.read(host.paths.channel_drop_in) == text:
        return
    host.files.make_dir(host.paths.channel_drop_in.parent, mode=0o755)
    host.files.write(host.paths.channel_drop_in, text, mode=0o644)
    _reload_if_stale(host)
    # Another unit may have started the socket with the old address. After the reload, such a socket
    # is still active, but listens nowhere.
    if listens(host):
        host.units.restart(unit_names.CHANNEL_SOCKET, block=False)


def drop_in(address: IPv6Address) -> bytes:
    return (
        "# Written by keel; follows the overlay address.\n"
        f"[Socket]\nListenStream=\nListenStream=[{address.compressed}]:{CHANNEL_PORT}\n"
    ).encode()


def _reload_if_stale(host: Host) -> None:
    """Reload systemd only if it has loaded an outdated unit. A reload takes half a second."""
    if host.units.state(unit_names.CHANNEL_SOCKET).stale:
        host.units.reload_configuration()


def inspect_units(host: Host) -> OwnUnits:
    names = (*unit_names.ENABLED_UNITS, *unit_names.PASSES, *unit_names.PULLED_IN)
    etcd, *own = host.units.states(unit_names.ETCD_UNIT, *names)
    states = dict(zip(names, own, strict=True))
    is_held = host.files.exists(host.paths.upgrade_hold)
    faults = {} if is_held else {unit: _fault(unit, state) for unit, state in states.items()}
    return OwnUnits(
        listens=states[unit_names.CHANNEL_SOCKET].active == "active",
        wrong={unit: why for unit, why in faults.items() if why},
        states=states,
        etcd=etcd,
        is_held=is_held,
    )


def _fault(unit: str, state: UnitState) -> str:
    """Return the unit's problem as the predicate of a sentence, or "" if there is none.

    keel-mesh.service does not have to be active, because every sync does the same work. A
    channel or a worker that has failed has a warning of its own.
    """
    if state.enabled.startswith("masked"):
        return MASKED
    if state.active == "failed" and unit not in (unit_names.CHANNEL_SOCKET, *unit_names.PULLED_IN):
        return FAILED
    if state.is_skipped and state.active == "inactive" and unit not in _MAY_BE_SKIPPED:
        return SKIPPED
    if unit in unit_names.ENABLED_UNITS and state.enabled != "enabled":
        return "is not enabled, so it will not start at boot"
    return "is not running" if unit in unit_names.TIMERS and state.active == "inactive" else ""


def refuse_blocked(host: Host) -> None:
    """Refuse to continue if systemd cannot enable or start the units."""
    if host.files.exists(host.paths.upgrade_hold):
        raise Refused("package-unfinished", HELD, FINISH_INSTALLATION)
    names = unit_names.ENABLED_UNITS
    for unit, state in zip(names, host.units.states(*names), strict=True):
        if _fault(unit, state) == MASKED:
            raise Refused("unit-masked", f"{unit} {MASKED}", unmask_remedy(unit, state))


def listens(host: Host) -> bool:
    return host.units.state(unit_names.CHANNEL_SOCKET).active == "active"


def start_channel(host: Host) -> None:
    try:
        host.units.start(unit_names.CHANNEL_SOCKET)
    except ProcFailed as error:
        host.console.say(f"Failed to start {unit_names.CHANNEL_SOCKET}: {error.summary()}")
        host.console.say(
            f"hint: run `ss -ltnp` to see whether another program uses TCP port {CHANNEL_PORT}."
            " The timer retries every minute"
        )


def start_units(host: Host) -> None:
    # An interrupted run may have written the drop-in. Check that before the units are enabled,
    # because enabling makes systemd report all units as outdated.
    _reload_if_stale(host)
    _enable_units(host)
    last_pass.note_tend(host)
    start_channel(host)
    host.units.start(*unit_names.TIMERS, unit_names.MESH_UNIT, block=False)


def _enable_units(host: Host) -> None:
    """Enable the units, and reload systemd only if it does not show the change.

    systemd reports a loaded unit as disabled until the next reload. The units of a joining node are
    not loaded yet, so a join needs no reload.
    """
    host.units.enable(*unit_names.ENABLED_UNITS)
    if any(state.enabled != "enabled" for state in host.units.states(*unit_names.ENABLED_UNITS)):
        host.units.reload_configuration()


def trigger_sync(host: Host) -> None:
    host.units.start(unit_names.SYNC_UNIT, block=False)


def trigger_tend(host: Host) -> None:
    """Run a tend now. If a tend is already running, the fast timer starts the next one."""
    host.units.start(unit_names.TEND_UNIT, unit_names.FAST_TIMER, block=False)


def stop_units(host: Host) -> None:
    host.units.stop(unit_names.FAST_TIMER)  # Usually a pass stops this timer.
    for unit in (
        *unit_names.TIMERS,
        unit_names.CHANNEL_SOCKET,
        *unit_names.PULLED_IN,
        unit_names.MESH_UNIT,
    ):
        if unit not in unit_names.PULLED_IN:
            host.units.disable(unit)
        host.units.stop(unit)
    for unit in unit_names.PASSES:  # A running pass would find no mesh, and fail.
        host.units.stop(unit)
