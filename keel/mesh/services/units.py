"""Ties each declared unit to its companion, keel-listed@.service, and starts the registrar.

Invariants:
* keel neither starts nor stops a service's own unit here.
* In a mesh without services, systemd is asked nothing. The registrar ends by itself after the last
  service, so it is never enabled: `keel mesh up` and every sync start it.
"""

from collections.abc import Collection
from pathlib import Path

from keel.mesh.node.store import Node
from keel.mesh.services import instances
from keel.places.unit_names import REGISTRAR_UNIT, companion_of
from keel.ports import Host
from keel.results.errors import ProcFailed
from keel.spec.model import Spec


def _drop_in(unit: str) -> bytes:
    return (
        "# Written by keel; follows the section services of /etc/keel/spec.yaml.\n"
        f"[Unit]\nWants={companion_of(unit)}\n"
    ).encode()


def _declared(spec: Spec) -> set[str]:
    return {service.unit for service in spec.services.values()}


def _tied(host: Host) -> dict[str, bytes]:
    """Return keel's drop-in of each unit that has one."""
    directories = host.files.names(host.paths.local_units)
    units = (name.removesuffix(".d") for name in directories if name.endswith(".service.d"))
    contents = {unit: host.files.read(host.paths.service_drop_in(unit)) for unit in units}
    return {unit: content for unit, content in contents.items() if content is not None}


def is_outdated(host: Host, spec: Spec) -> bool:
    return _tied(host) != {unit: _drop_in(unit) for unit in _declared(spec)}


def missing(host: Host, units: Collection[str]) -> set[str]:
    """Return the units that are not installed."""
    states = zip(units, host.units.states(*units), strict=True) if units else ()
    return {unit for unit, state in states if not state.enabled and state.active == "inactive"}


def maintain(host: Host, spec: Spec, node: Node) -> None:
    """The caller holds the lock. The mesh works without the services, and the status warns."""
    declared = set() if node.is_removed else _declared(spec)
    try:
        _tie(host, declared)
        if instances.are_declared(node) or declared:
            _start(host, sorted(declared))
    except ProcFailed as error:
        host.console.say(f"Failed to set up the services: {error.summary()}")


def stop(host: Host) -> None:
    """Take this node's instances out, and end the registrar. The programs keep running."""
    _tie(host, ())
    if host.files.exists(host.paths.services_seen):
        host.units.stop(REGISTRAR_UNIT)
        host.files.remove(host.paths.services_seen)
    host.files.remove(host.paths.service_markers)  # A program's stop would wait for them.


def _tie(host: Host, declared: Collection[str]) -> None:
    tied = _tied(host)
    for unit in tied.keys() - declared:
        _remove_with_directory(host, host.paths.service_drop_in(unit))
        host.files.remove(host.paths.service_markers / unit)
    wanted = {unit: _drop_in(unit) for unit in declared}
    for unit, content in sorted(wanted.items() - tied.items()):
        path = host.paths.service_drop_in(unit)
        if not host.files.exists(path.parent):
            host.files.make_dir(path.parent, mode=0o755)
        host.files.write(path, content, mode=0o644)
    if wanted != tied:
        host.units.reload_configuration()


def _remove_with_directory(host: Host, path: Path) -> None:
    is_alone = host.files.names(path.parent) == (path.name,)
    host.files.remove(path.parent if is_alone else path)


def _start(host: Host, declared: list[str]) -> None:
    """A unit lacks its companion if it ran before its declaration, or started during an upgrade."""
    registrar, *states = host.units.states(REGISTRAR_UNIT, *declared)
    if registrar.active != "active" and not registrar.enabled.startswith("masked"):
        host.units.start(REGISTRAR_UNIT, block=False)
    markers = host.files.names(host.paths.service_markers)
    for unit, state in zip(declared, states, strict=True):
        if state.active == "active" and unit not in markers and not state.has_job:
            if state.stale:  # A pass was killed before its reload.
                host.units.reload_configuration()
            host.units.restart(companion_of(unit), block=False)
