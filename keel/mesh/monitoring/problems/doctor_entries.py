"""The findings that only the doctor makes. docs/doctor.md lists them. Pure."""

from collections.abc import Mapping

from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Entry, Topic, advice, warning

_DROPS = warning("this node's firewall drops {detail}", topic=Topic.FIREWALL)
_EVERYWHERE = "in the spec of every member, and run `keel spec apply` on one member at a time"
_COPY_NOW = "run `keel mesh etcd backup now` to take a snapshot and copy it"

ENTRIES: Mapping[Code, Entry] = {
    Code.PORT_TAKEN: warning("{detail}", topic=Topic.SETUP),
    Code.ROUTE_DIVERTED: warning("{detail}", topic=Topic.ROUTES),
    Code.ROUTE_TO_ENDPOINT: warning(
        "this node has no direct path to {subject}, and {detail}", topic=Topic.ROUTES
    ),
    Code.CONNTRACK_FULL: warning(
        "this node's table for connection tracking is full, so the kernel may drop new connections",
        "run `sysctl {detail}`, or stop the program that opens so many connections. To keep the"
        " limit after a reboot, add it to a file in /etc/sysctl.d, and add nf_conntrack to"
        " /etc/modules. In a container, set the limit on the host",
        topic=Topic.FIREWALL,
    ),
    Code.FIREWALL_UDP: _DROPS,
    Code.FIREWALL_MESH: _DROPS,
    Code.FIREWALL_LOOPBACK: _DROPS,
    Code.FIREWALL_IPV4: _DROPS,
    Code.FIREWALL_FORWARD: warning(
        "this node's firewall drops the connections from {subject} to the other members",
        topic=Topic.BRIDGES,
    ),
    Code.FORWARDING_OFF: warning(
        "this node forwards no packets between {subject} and the other members",
        "run `sysctl {detail}`. If `grep -rs forward /etc/sysctl.conf /etc/sysctl.d` shows a line"
        " that turns forwarding off, delete that line too",
        topic=Topic.BRIDGES,
    ),
    Code.GUESTS_BLOCKED: warning(
        "the guests on {subject} cannot reach the mesh",
        "{detail} in /etc/keel/spec.yaml, and run `keel spec apply`. See docs/guests.md",
        topic=Topic.BRIDGES,
    ),
    Code.BRIDGE_LAN: warning(
        "other machines can reach the mesh through {subject}",
        "remove {subject} from network.bridges in /etc/keel/spec.yaml, and run `keel spec apply`",
        topic=Topic.BRIDGES,
    ),
    Code.CLOCK_WRONG: warning("{detail}", topic=Topic.CLOCK),
    Code.CLOCK_UNCONFIRMED: warning("{detail}", topic=Topic.CLOCK),
    Code.DISK_SLOW: warning(
        "the disk is too slow for etcd",
        "run `vmstat 1 5` to see whether the disk is busy. Then {detail}",
        topic=Topic.DISK,
    ),
    Code.MEMORY_LOW: advice(
        "this node has too little memory for a full etcd database",
        "add memory. Or lower etcd.quota_mb in /etc/keel/spec.yaml on every member, and run"
        " `keel spec apply` there. The quota cannot be lower than 256 MB",
        topic=Topic.MEMORY,
    ),
    Code.SOCKETS_KEPT: advice(
        "this node's kernel cannot close etcd's connections. etcd therefore recovers slowly from an"
        " outage, and a rotation of the root does not test the programs that stay connected",
        "for outages, set network.tcp_bound to host in /etc/keel/spec.yaml, and run"
        " `keel spec apply`. In a rotation, follow the hint of `keel mesh etcd rotate-ca`",
        topic=Topic.SOCKETS,
    ),
    Code.BBR_MISSING: advice(
        "this node cannot use BBR. Over a long link that loses packets, its TCP connections inside"
        " the mesh then carry a tenth of the data or less, also for etcd and PostgreSQL",
        "run `modprobe tcp_bbr`. In a container, run that command on the host, and add the line"
        " tcp_bbr to the host's /etc/modules. Then run `keel spec apply`",
        topic=Topic.BBR,
    ),
    Code.ETCD_FOREIGN: warning(
        "this node has an etcd that keel does not manage",
        "run `systemctl status etcd`. If that etcd is not needed, {detail}",
        topic=Topic.FOREIGN_ETCD,
    ),
    Code.ETCD_PORT_TAKEN: warning(
        "another program listens on a port that keel's etcd needs",
        "run `systemctl status {detail}` to find the program's unit. Stop the program, or make it"
        " listen only on other addresses",
        topic=Topic.FOREIGN_ETCD,
    ),
    Code.UDP_SILENT: warning(
        "no UDP packet arrived from any other member during the check", topic=Topic.UDP
    ),
    Code.ELECTION_SHORT: warning(
        "etcd's election timeout of {subject} ms is shorter than ten round trips",
        f"set etcd.election_ms to {{detail}} {_EVERYWHERE}",
        topic=Topic.ELECTION,
    ),
    Code.ELECTION_DIFFERS: warning(
        "the members of etcd run with different election timeouts",
        f"set the same etcd.election_ms {_EVERYWHERE}",
        topic=Topic.ELECTION,
    ),
    Code.ETCD_IPV4_OFF: warning(
        "etcd does not listen on {subject}, although etcd.ipv4_loopback is on",
        "run `keel spec apply`, which restarts etcd",
        topic=Topic.IPV4_LOOPBACK,
    ),
    Code.ENDPOINT_DIFFERS: advice(
        "no member sees this node at an address that the spec publishes",
        "if this node is not reachable at the published address, correct"
        " network.wireguard.endpoints in /etc/keel/spec.yaml, and run `keel spec apply`",
        topic=Topic.NAT,
    ),
    Code.PROXY_SET: advice(
        "programs that use the proxy variables send their requests for the mesh to the proxy. keel"
        " and etcd ignore these variables",
        'in a shell, run `export no_proxy="$no_proxy,{detail}"`. Add the same entries to no_proxy'
        " and NO_PROXY wherever the proxy is set",
        topic=Topic.PROXY,
    ),
    Code.COPY_MISSING: advice("{detail}", _COPY_NOW, topic=Topic.COPIES),
    Code.COPY_OLD: warning(
        "the newest copy of etcd's data at {subject} is {detail} old", _COPY_NOW, topic=Topic.COPIES
    ),
}
