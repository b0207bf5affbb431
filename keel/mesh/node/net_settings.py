"""network.json: the port, MTU, endpoints, IPv4 range and bridges that were last applied.

An edit of these settings in the spec takes effect only as a confirmed change. Until then, the
timers use this file.
"""

from keel.mesh.node import store
from keel.mesh.node.pending_change import Settings, settings_of
from keel.ports import Host
from keel.spec.model import Spec
from keel.values.record_types import replace


def load(host: Host) -> Settings | None:
    """Return None before the interface was first brought up."""
    return host.load(Settings, host.paths.settings)


def save(host: Host, settings: Settings) -> None:
    if load(host) != settings:
        host.save(host.paths.settings, settings)


def in_force(host: Host, spec: Spec) -> Spec:
    """Return the spec with the settings of a pending change, or else with those last applied."""
    pending = store.load_pending_change(host)
    on_trial = pending.resetting.after if pending and pending.resetting else None
    return with_settings(spec, on_trial or load(host) or settings_of(spec))


def with_settings(spec: Spec, settings: Settings) -> Spec:
    wireguard = replace(
        spec.network.wireguard,
        port=settings.port,
        mtu=settings.mtu,
        endpoints=settings.endpoints,
        host_names=settings.host_names or (),
        interface=settings.interface or spec.network.wireguard.interface,
    )
    network = replace(
        spec.network,
        wireguard=wireguard,
        ipv4_range=settings.ipv4_range,
        bridges=settings.bridges or (),
    )
    return replace(spec, network=network)
