"""A member also runs an etcd that keel does not manage, on etcd's usual ports of another address.

A rotation closes the connections of keel's etcd, and leaves those of the other etcd open.
"""

from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names, node
from netns.scenario import Report
from netns.steps import etcdcluster

NAME = "etcd_neighbor"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)
A, B, C = EVERYONE
LOOPBACK = "127.0.0.1"


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    underlay = str(node(B, lab.state().family).hosts[0])
    start_other_etcd(lab, underlay)
    watchers = {B: LOOPBACK, C: underlay}
    before = {name: watch(lab, name, address) for name, address in watchers.items()}
    found = etcdcluster.rotate(lab, A, "start", "--follow")
    report.expect(found["phase"] == "switched", f"the new root signs: {found}")
    for name, address in watchers.items():
        kept = before[name] <= connections(lab, name, f"dst {address}:2379")
        report.expect(kept, f"{name}'s connection to the other etcd at {address} is still open")
    own_connections_end(lab, report)


def start_other_etcd(lab: Lab, underlay: str) -> None:
    urls = f"http://{LOOPBACK}:2379,http://{underlay}:2379"
    etcd = ["etcd", "--data-dir=/srv/other-etcd", f"--listen-peer-urls=http://{LOOPBACK}:2380"]
    etcd += [f"--listen-client-urls={urls}", f"--advertise-client-urls={urls}"]
    lab.exec(B, ["systemd-run", "--unit=other-etcd", "--property=Type=notify", *etcd])


def watch(lab: Lab, name: Name, address: str) -> set[str]:
    """Start a client of the other etcd, and return its connection."""
    client = ["etcdctl", f"--endpoints=http://{address}:2379", "watch", "key"]
    lab.exec(name, ["systemd-run", "--unit=other-client", *client])
    listed = partial(connections, lab, name, f"dst {address}:2379 and sport != :2379")
    lab.wait(lambda: bool(listed(program="etcdctl")), PATIENCE_SECONDS, f"{name} to connect")
    return listed(program="etcdctl")


def own_connections_end(lab: Lab, report: Report) -> None:
    """A rollback restarts no etcd, so only keel's `ss -K` can close these connections."""
    remote = f"https://[{etcdcluster.address(lab, C)}]:2379"
    for endpoint in ("https://[::1]:2379", remote):
        script = f"{etcdcluster.ENV}ETCDCTL_ENDPOINTS='{endpoint}' exec etcdctl watch key"
        lab.put(B, "/srv/watch", script)
        count = len(connections(lab, B, "dport = :2379", program="etcdctl"))
        lab.exec(B, ["systemd-run", "sh", "/srv/watch"])
        lab.wait(partial(has_more_clients, lab, count), PATIENCE_SECONDS, f"a watch on {endpoint}")
    own = partial(connections, lab, B, "( src fd00::/8 or src [::1] ) and dport != :4780")
    clients, peers = own(program="etcdctl"), connections(lab, B, "dport = :2380")
    process = main_pid(lab)
    etcdcluster.rotate(lab, A, "rollback", "--follow")
    report.expect(main_pid(lab) == process, "the rollback did not restart b's etcd")
    ended = bool(clients) and bool(peers) and not (clients | peers) & own()
    report.expect(ended, f"{len(clients)} client and {len(peers)} peer connections were closed")
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "after the rollback")


def has_more_clients(lab: Lab, count: int) -> bool:
    return len(connections(lab, B, "dport = :2379", program="etcdctl")) > count


def main_pid(lab: Lab) -> str:
    return lab.exec(B, ["systemctl", "show", "-P", "MainPID", "etcd"]).stdout


def connections(lab: Lab, name: Name, which: str, *, program: str = "") -> set[str]:
    """Both ends of each established connection that matches a filter of `ss`."""
    output = lab.exec(name, ["ss", "-Hntp", "state", "established", which]).stdout
    lines = (line for line in output.splitlines() if program in line)
    return {" ".join(line.split()[2:4]) for line in lines}
