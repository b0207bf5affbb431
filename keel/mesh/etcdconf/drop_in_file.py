"""Renders etcd.service.d/50-keel.conf: the start guard, the restart policy, log and sandbox."""

from ipaddress import IPv6Network

from keel.mesh.etcdconf.env_file import LAID_DIR, SLOW_REQUEST_TIME
from keel.spec.etcd_overrides import ENV_FILE, GUARD, OLD_SLOW_REQUEST

PROXY_VARIABLES = tuple(
    name
    for upper in ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "ALL_PROXY", "NO_PROXY")
    for name in (upper, upper.lower())
)
"""The drop-in unsets these. etcd would send its raft and gateway traffic through such a proxy."""

WAIT_FOR_CLIENTS = (
    "/usr/bin/timeout 80 /bin/sh -c '"
    '[ "$$(systemctl is-system-running)" = stopping ] || exit 0; quiet=0;'
    " while [ $$quiet -lt 3 ]; do sleep 0.2; quiet=$$((quiet + 1));"
    ' systemctl list-jobs --full --no-legend | grep -v " etcd.service " |'
    ' grep -qE "[.](service|scope) +stop +running" && quiet=0; done; true'
    "'"
)
"""At a shutdown, waits until no other service is stopping, so that clients can end their leases.

An ordering cannot do that, because it would also make the boot wait for a quorum. A service that
must stop after etcd has only a waiting job, and so delays nothing. One job may end just before the
next one runs, so several looks must find none."""


def render_drop_in(
    prefix: IPv6Network,
    *,
    guard: str = GUARD,
    ipv4_loopback: bool = False,
    log_threshold: bool = True,
) -> bytes:
    """Return the content of keel's drop-in for etcd.service.

    `prefix` is the mesh's /64. etcd can reach only that network and localhost. `guard` is the
    program that runs before each start.
    `ipv4_loopback` lets etcd open IPv4 sockets, which it needs to listen on 127.0.0.1.
    `log_threshold` raises the time after which etcd logs a slow request. etcd does not start if a
    flag sets that time too.
    """
    families = "AF_UNIX AF_INET AF_INET6" if ipv4_loopback else "AF_UNIX AF_INET6"
    threshold = f"Environment={OLD_SLOW_REQUEST}={SLOW_REQUEST_TIME}\n" if log_threshold else ""
    # keel compares this text with the installed file. Any change requires a restart of etcd.
    return f"""\
# Written by keel; a change here lasts until the next apply.
[Unit]
# Not BindsTo: it would stop etcd whenever keel is upgraded.
After=keel-mesh.service
Wants=keel-mesh.service
# A start that failed is tried again for ever: the address or a quorum may be long in coming.
StartLimitIntervalSec=0
# After this time, the boot and other units stop waiting for etcd. Its start continues.
JobRunningTimeoutSec=10min

[Service]
# By default, Go lets garbage double the memory that etcd needs.
Environment=GOGC=25
# While a member copies the database, each batch adds pages to the leader's file. The log is
# still synced for every write.
Environment=ETCD_BACKEND_BATCH_INTERVAL=1s
# On a slow link, etcd would log every request. Most of its thresholds are fixed, so the journal
# drops those lines. systemd 252 has no such filter, and ignores the patterns with a warning.
{threshold}\
LogFilterPatterns=~"caller":"traceutil/
LogFilterPatterns=~"msg":"request stats"
LogFilterPatterns=~"msg":"waiting for ReadIndex response took too long
LogFilterPatterns=~"msg":"ignored out-of-date read index response
EnvironmentFile=
EnvironmentFile={LAID_DIR}/{ENV_FILE}
UnsetEnvironment={" ".join(PROXY_VARIABLES)}
PermissionsStartOnly=no
ExecStartPre=+{guard}
ExecStop=-+{WAIT_FOR_CLIENTS}
Restart=on-failure
RestartSec=5
# etcd is ready only with a quorum and all data. A copy may take hours, and cannot be resumed.
TimeoutStartSec=infinity
# No StateDirectory=: it takes no symbolic link, as to a data disk.
ReadWritePaths=/var/lib/keel-etcd
UMask=0077
LimitCORE=0
NoNewPrivileges=yes
CapabilityBoundingSet=
AmbientCapabilities=
PrivateDevices=yes
PrivateTmp=yes
ProtectSystem=strict
ProtectHome=yes
ProtectClock=yes
ProtectKernelTunables=yes
ProtectKernelModules=yes
ProtectKernelLogs=yes
ProtectControlGroups=yes
ProtectProc=invisible
ProcSubset=pid
ProtectHostname=yes
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
SystemCallArchitectures=native
SystemCallFilter=
SystemCallFilter=@system-service
SystemCallFilter=~@privileged @resources
RestrictAddressFamilies={families}
IPAddressDeny=any
IPAddressAllow=localhost
IPAddressAllow={prefix.compressed}
""".encode()
