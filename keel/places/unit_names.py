"""The names of the systemd units that keel uses."""

MESH_UNIT = "keel-mesh.service"
CHANNEL_SOCKET = "keel-channel.socket"
CHANNEL_UNIT = "keel-channel.service"
PASSES_SOCKET = "keel-passes.socket"
PASSES_UNIT = "keel-passes.service"
SYNC_TIMER = "keel-mesh-sync.timer"
SYNC_UNIT = "keel-mesh-sync.service"
TEND_TIMER = "keel-mesh-etcd.timer"
TEND_UNIT = "keel-mesh-etcd.service"
FAST_TIMER = "keel-mesh-etcd-fast.timer"
FAST_UNIT = "keel-mesh-etcd-fast.service"
ALERT_UNIT = "keel-mesh-alert.service"
CHECKS_UNIT = "keel-mesh-checks.service"
RESOLVE_UNIT = "keel-mesh-resolve.service"
BACKUP_UNIT = "keel-mesh-backup.service"
ETCD_PROXY_SOCKET = "keel-etcd-proxy.socket"
ETCD_PROXY_UNIT = "keel-etcd-proxy.service"
REGISTRAR_UNIT = "keel-registrar.service"
ETCD_UNIT = "etcd.service"  # Debian's unit, with a drop-in from keel

TIMERS = (SYNC_TIMER, TEND_TIMER)
ENABLED_UNITS = (MESH_UNIT, CHANNEL_SOCKET, *TIMERS)
"""The units that are enabled on every member, even on a member that cannot run etcd."""
PASSES = (SYNC_UNIT, TEND_UNIT, FAST_UNIT)  # the services that timers start
PULLED_IN = (CHANNEL_UNIT, PASSES_SOCKET, PASSES_UNIT)
"""The units that the channel's socket starts. They are never enabled."""


def companion_of(unit: str) -> str:
    """Return the unit that lists a declared service (keel.mesh.services.own_instances)."""
    return f"keel-listed@{unit}"
