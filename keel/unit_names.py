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
BACKUP_UNIT = "keel-mesh-backup.service"
ETCD_UNIT = "etcd.service"  # Debian's own, with keel's drop-in

TIMERS = (SYNC_TIMER, TEND_TIMER)
ENABLED_UNITS = (MESH_UNIT, CHANNEL_SOCKET, *TIMERS)
"""Enabled on every member; the tend's timer idles on a node that is not capable."""
PASSES = (SYNC_UNIT, TEND_UNIT, FAST_UNIT)  # what timers start
PULLED_IN = (CHANNEL_UNIT, PASSES_SOCKET, PASSES_UNIT)
"""Started through the channel's socket; never enabled."""
