"""The warnings about the mesh and this node. docs/trouble.md has a chapter for each. Pure."""

from collections.abc import Mapping

from keel.mesh.monitoring.problems.codes import BLOCKED_TRAFFIC, SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.links import Links, When, always
from keel.mesh.monitoring.problems.problem import AT_ONCE, Entry, Scope, Topic, critical, warning
from keel.mesh.node.clock_skew import RESTART_NTP
from keel.mesh.node.unit_states import FINISH_INSTALLATION, HELD, RESTART_SERVICES
from keel.mesh.wireguard.wg_config import FULL_PACKET
from keel.ports import CHANNEL_PORT
from keel.spec.model import MIN_MTU

_NO_NETWORK: Links = {
    Code.INTERFACE_MISSING: When.ALWAYS,
    Code.INTERFACE_CHANGED: When.ALWAYS,
    Code.WIREGUARD_KEY_TWICE: When.CAUSE_IS_ABOUT_THIS_NODE,
}
"""With these faults, this node reaches no member."""
_WHY_SILENT: Links = {
    **_NO_NETWORK,
    Code.HOST_NAME_UNRESOLVED: When.CAUSE_SILENCES_THESE_MEMBERS,
    Code.SITE_CUT_OFF: When.CAUSE_SILENCES_THESE_MEMBERS,
    Code.SITE_OFFLINE: When.CAUSE_SILENCES_THESE_MEMBERS,
    Code.MEMBER_DOWN: When.MEMBER_IS_LOST_RELAY,
    Code.MEMBER_SUSPECT: When.MEMBER_IS_LOST_RELAY,
    **always(*BLOCKED_TRAFFIC),
}

ENTRIES: Mapping[Code, Entry] = {
    Code.SITE_CUT_OFF: critical(
        "no member at another site responds, so this site's own link is the first suspect",
        "check this site's router and its internet link, and that the other members are running."
        " keel keeps trying to reconnect",
        topic=Topic.UDP,
        explained_by={**_NO_NETWORK, **always(*BLOCKED_TRAFFIC)},
        scope=Scope.OUTAGE,
    ),
    Code.SITE_OFFLINE: critical(
        "{detail}",
        "check the power, the router and the internet link at that site. keel keeps trying to"
        " reconnect",
        topic=Topic.UDP,
        explained_by={**_NO_NETWORK, **always(*BLOCKED_TRAFFIC)},
        scope=Scope.OUTAGE,
    ),
    Code.HOST_NAME_UNRESOLVED: warning(
        "the host name of {subject} does not resolve on this node: {detail}",
        "check the name's DNS record and this node's name server. Then run `keel mesh resolve`",
        topic=Topic.UDP,
        explained_by={**_NO_NETWORK, Code.SITE_CUT_OFF: When.CAUSE_SILENCES_THESE_MEMBERS},
        scope=Scope.OUTAGE,
    ),
    Code.MEMBER_DOWN: critical(
        "{subject} is down: {detail}",
        topic=Topic.UDP,
        explained_by=_WHY_SILENT,
        implied_by={
            Code.UDP_SILENT: When.ALWAYS,
            Code.ALL_SILENT: When.NO_DEAD_RELAY_EXPLAINS_CAUSE,
        },
        scope=Scope.OUTAGE,
    ),
    Code.MEMBER_SUSPECT: warning(
        "{subject} may be down: {detail}",
        "run `keel mesh status` again in 30 seconds",
        topic=Topic.UDP,
        explained_by=_WHY_SILENT,
        implied_by={Code.UDP_SILENT: When.ALWAYS},
        scope=Scope.OUTAGE,
    ),
    Code.PATH_MTU: critical(
        "{detail} drops full-size packets. Small messages arrive, but joins, membership updates and"
        " large etcd writes fail on this path",
        f"set network.wireguard.mtu: {MIN_MTU} in the spec on both members, and run `keel spec"
        f" apply` on each. If the MTU is already {MIN_MTU}, fix the network so that it carries"
        f" packets of {FULL_PACKET} bytes",
        topic=Topic.PACKET_SIZE,
        scope=Scope.MESH,
    ),
    Code.CLOCK_OFF: warning(
        "the clock of {subject} is {detail} this node's clock",
        f"{RESTART_NTP} on the machine whose clock is wrong",
        topic=Topic.CLOCK,
        explained_by={Code.CLOCK_WRONG: When.ALWAYS},
    ),
    Code.CLONE: critical(
        "two machines are running with the keys of {subject}",
        "if a copy is still running, shut down the copy, or run `keel mesh leave --copy` there."
        " This warning clears five minutes later. If etcd on {subject} is not serving by then, run"
        " `keel mesh etcd recover` on the original. See `clone` in docs/trouble.md",
        topic=Topic.SETUP,
        delay=AT_ONCE,
        scope=Scope.MESH,
    ),
    Code.WIREGUARD_KEY_TWICE: critical(
        "{subject} cannot connect to the mesh: {detail}", topic=Topic.SETUP, scope=Scope.MESH
    ),
    Code.NAME_TWICE: warning(
        "{detail}",
        explained_by={
            Code.MEMBER_DOWN: When.MEMBER_IS_DEAD_NAMESAKE,
            Code.MEMBER_SUSPECT: When.MEMBER_IS_DEAD_NAMESAKE,
        },
    ),
    Code.ENDPOINT_TWICE: warning(
        "{subject} has a duplicate endpoint: {detail}",
        "correct network.wireguard.endpoints in the spec of the member whose endpoint is wrong."
        " Then run `keel spec apply` on that member",
    ),
    Code.IPV4_TWICE: warning(
        "{detail} have no IPv4 address, because their names give the same address, {subject}",
        "set another network.ipv4_range in the spec of every member, and run `keel spec apply` on"
        " each. All IPv4 addresses change with the range",
    ),
    Code.IPV4_RANGE_DIFFERS: warning(
        "{subject} is not reachable over IPv4: it has the range {detail}",
        "set the same network.ipv4_range in the spec of both members, and run `keel spec apply`"
        " where you changed it",
    ),
    Code.IPV4_OVERLAP: warning(
        "keel blocks the network {subject}, because it is inside network.ipv4_range, {detail}",
        "give that network addresses outside {detail}. If it belongs to containers,"
        " `docker network ls` or `podman network ls` lists it. Or set another network.ipv4_range in"
        " the spec of every member, and run `keel spec apply` on each",
        topic=Topic.ROUTES,
    ),
    Code.BRIDGE_MISSING: warning(
        "network.bridges lists {subject}, which does not exist, and the containers on {detail}"
        " cannot reach the mesh",
        "correct or remove {subject} in /etc/keel/spec.yaml, and run `keel spec apply`. If Docker"
        " Compose has renamed the bridge, first give it a fixed name, as in docs/network.md. If"
        " {subject} is for guests, run `systemctl start wg-quick@{subject}` instead",
        topic=Topic.BRIDGES,
    ),
    Code.JOIN_UNCONFIRMED: warning(
        "{subject} has not confirmed this node's join yet",
        "if the join was interrupted, run `keel mesh join` again with the same token. Otherwise"
        " check that {subject} is reachable, then run `keel mesh sync` to retry. If {subject} is"
        " permanently lost, run `keel mesh leave`, and then join with another member's invite",
    ),
    Code.WINDOW_OPEN: warning(
        "a network change is pending: {detail}",
        "run `keel network confirm` to keep the change, or `keel network undo` to undo it now",
    ),
    Code.KEY_ROTATION_OPEN: warning(
        "the rotation of this node's WireGuard key is not finished: {detail}",
        "run `keel mesh rotate-key` to finish the rotation, or to see what it is waiting for",
    ),
    Code.MEMBER_BLOCKED: warning(
        "{subject} is blocked on this node, but is still a member of the mesh"
    ),
    Code.SPEC_INVALID: critical(
        "the spec is invalid, so keel keeps the settings that were applied last: {detail}",
        "fix /etc/keel/spec.yaml, then run `keel spec check`",
        topic=Topic.SETUP,
    ),
    Code.ALL_SILENT: critical(
        "no packet has arrived from any other member {detail}. This node may be cut off, it may"
        " have been removed while it was offline, or all other members may be down",
        topic=Topic.UDP,
        explained_by=_WHY_SILENT,
        scope=Scope.OUTAGE,
    ),
    Code.NODE_REMOVED: critical("{detail}", topic=Topic.SETUP, scope=Scope.MESH),
    Code.MODE_KEPT: warning(
        "installation.mode is {detail} in the spec, but this node is still a {subject} in the etcd"
        " cluster. Its certificates are not renewed in this mode",
        "restore `installation: {{mode: cloud_advanced}}` in the spec. To take this node out of"
        " etcd and out of the mesh instead, run `keel mesh leave`",
    ),
    Code.INTERFACE_MISSING: critical(
        "the WireGuard interface {subject} does not exist",
        "run `keel mesh up` to create the interface. `journalctl -u keel-mesh.service` shows"
        " earlier errors",
        topic=Topic.SETUP,
        explained_by={Code.JOIN_UNCONFIRMED: When.ALWAYS},
    ),
    Code.INTERFACE_CHANGED: critical(
        "the WireGuard interface {subject} has wrong settings: {detail}",
        "run `keel mesh up` to restore the settings",
        topic=Topic.SETUP,
        explained_by={Code.JOIN_UNCONFIRMED: When.ALWAYS},
    ),
    Code.PACKAGE_UNFINISHED: critical(HELD, FINISH_INSTALLATION, topic=Topic.UNITS),
    Code.CHANNEL_DOWN: critical(
        "keel-channel.socket is not listening, so other members cannot send requests to this node",
        "run `keel mesh sync` to start the socket. If that fails, run `ss -ltnp` to find the"
        f" program that uses TCP port {CHANNEL_PORT}, and stop that program",
        topic=Topic.UNITS,
        explained_by={Code.JOIN_UNCONFIRMED: When.ALWAYS},
    ),
    Code.CHANNEL_FAILS: critical(
        "{subject} cannot serve the requests of other members: {detail}",
        "fix the cause that `journalctl -u {subject} -n 20` shows, if any. Then run"
        f" `{RESTART_SERVICES}`",
        topic=Topic.UNITS,
        explained_by={Code.JOIN_UNCONFIRMED: When.ALWAYS},
    ),
    Code.UNIT_IDLE: critical(
        "the unit {subject} {detail}",
        "run `keel spec apply` to enable and start keel's units. `journalctl -u {subject}` shows"
        " the unit's errors",
        topic=Topic.UNITS,
        explained_by={Code.JOIN_UNCONFIRMED: When.ALWAYS},
    ),
    Code.SYNC_FAILED: critical(
        "the last `keel mesh sync` failed, so this node may miss new and removed members: {detail}",
        "run `keel mesh sync` to retry",
    ),
    Code.FIREWALL_SAVED: warning(
        "/etc/nftables.conf contains keel's table `netdev keel`. At the next boot, nftables may"
        " reject the whole file, and this server would have no firewall",
        "remove the tables `netdev keel` and `inet keel` from /etc/nftables.conf. keel loads its"
        " tables itself",
        topic=Topic.FIREWALL,
    ),
    Code.FIREWALL_UNLOADED: warning(
        "nftables lacks {detail}. keel needs its tables to relay packets, and to keep"
        " forged packets out",
        "run `keel mesh up` to load the tables",
        topic=Topic.FIREWALL,
        explained_by={Code.JOIN_UNCONFIRMED: When.ALWAYS},
    ),
    Code.HOSTS_OUTDATED: warning(
        "keel cannot update the members' names in /etc/hosts: {detail}",
        "fix that problem, then run `keel mesh sync`. If keel must not change the file, set"
        " network.hosts_file: off in /etc/keel/spec.yaml, and run `keel spec apply`",
    ),
    Code.CHECK_FAILED: critical(  # The check's state sets the severity.
        "the check {subject} has the state {detail}",
        "fix the cause, then run `keel mesh checks`. The checks are in /etc/keel/checks.d",
    ),
    Code.SERVICE_UNHEALTHY: critical(  # It is only a warning while an instance is healthy.
        "the service {subject} has {detail}",
        scope=Scope.MESH,
        explained_by=dict.fromkeys(
            (Code.SITE_CUT_OFF, Code.SITE_OFFLINE, Code.ALL_SILENT, *sorted(SILENT_MEMBER)),
            When.INSTANCES_ARE_ON_SILENT_MEMBERS,
        ),
    ),
    Code.SERVICE_PORTS_DIFFER: warning(
        "the service {subject} has one name, but several ports: {detail}",
        "give services.{subject}.port the same value on these members, and run `keel spec apply`",
        scope=Scope.MESH,
    ),
    Code.REGISTRAR_FAILS: warning(
        "this node does not update the services' {subject}: {detail}",
        "make /etc/hosts writable. If the file is immutable, run `chattr -i /etc/hosts`",
    ),
    Code.HEARTBEAT_FAILED: warning(
        "the last request to monitor.heartbeat failed: {detail}",
        "fix the cause, then run `keel mesh etcd alert --test`",
    ),
    Code.DISK_LOW: warning(
        "{subject} has little free disk space. On a full disk, keel and etcd stop working there",
        "run `df -h {detail}` on {subject} to find the file system, and free 1 GB on it",
        topic=Topic.DISK,
        implied_by={Code.DISK_SPACE: When.DISK_IS_OWN},
    ),
    Code.DISK_SPACE: warning(
        "the disk that holds {subject} is full or almost full",
        "run `df -h {subject}` to find the file system, and free some space on it",
        topic=Topic.DISK,
    ),
    Code.DISK_UNUSABLE: critical(
        "this node cannot write to its disk: {detail}",
        "run `findmnt -T {subject}` and `dmesg` to find the cause",
        topic=Topic.DISK,
    ),
    Code.STATE_DAMAGED: warning(
        "the state file {subject} was damaged: {detail}",
        "check the disk with `dmesg` and `smartctl -a DEVICE`. keel keeps damaged files in"
        " /var/lib/keel/damaged. When you know the cause, run `rm -r /var/lib/keel/damaged` to"
        " clear this warning",
        delay=AT_ONCE,
    ),
    Code.FILE_EXPOSED: critical(
        "the directory {subject} is not private: {detail}",
        "run `chmod 700 {subject}`. Anyone who could read the directory may have copied its files",
    ),
}
