"""Queries the etcd cluster with etcdctl on the appliances, independently of keel."""

from __future__ import annotations

import base64
import json
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed, Report

ENV = """\
newest=$(ls -v /var/lib/keel/etcd/leaf/*/client.pem | tail -n 1)
[ "$newest" ] || exit
export ETCDCTL_ENDPOINTS='https://[::1]:2379' ETCDCTL_CACERT=/var/lib/keel/etcd/trust.pem
export ETCDCTL_CERT="$newest" ETCDCTL_KEY="$newest" GOMAXPROCS=1 GOGC=off
"""
"""Shell lines that set the variables of `keel mesh etcd env`, without starting keel for a poll."""
ETCDCTL = f'{ENV}exec etcdctl "$@"\n'
TEND = ["sh", "-c", "while keel mesh etcd tend; s=$?; [ $s = 5 ]; do sleep 1; done; exit $s"]
"""Runs `keel mesh etcd tend`, and retries while a run by the timer holds the lock."""
BOOTSTRAP_SECONDS = PATIENCE_SECONDS
ROTATION_SECONDS = 600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Cluster:
    """The cluster as one member reports it. `members` has sorted (ID, peer URL, is learner)."""

    identity: str
    members: tuple[tuple[str, str, bool], ...]


def etcdctl(
    lab: Lab, name: Name, *words: str, check: bool = True
) -> subprocess.CompletedProcess[str]:
    """Run etcdctl on a member against [::1]:2379. Raises ExecFailed if `check` is set."""
    argv = ["sh", "-c", ETCDCTL, "etcdctl", "--command-timeout=15s", *words]
    return lab.exec(name, argv, check=check)


def query(lab: Lab, name: Name, *words: str) -> Any:
    """Run etcdctl and parse its JSON, retrying while there is no leader."""
    replies: list[str] = []

    def answers() -> bool:
        done = etcdctl(lab, name, *words, "-w", "json", check=False)
        replies[:] = [done.stdout.strip()]
        return done.returncode == 0 and replies != [""]

    lab.wait(answers, PATIENCE_SECONDS, f"{name}'s etcd to respond to `{' '.join(words)}`")
    return json.loads(replies[0])


def cluster(lab: Lab, name: Name) -> Cluster:
    """Return the member list that this member reports."""
    found = query(lab, name, "member", "list")
    members = (
        (f"{one['ID']:x}", one["peerURLs"][0], one.get("isLearner", False))
        for one in found["members"]
    )
    return Cluster(identity=f"{found['header']['cluster_id']:x}", members=tuple(sorted(members)))


def address(lab: Lab, name: Name) -> str:
    """Return the member's overlay address, read from its interface."""
    result = lab.exec(
        name, ["ip", "-j", "-6", "address", "show", "dev", "keel0", "scope", "global"]
    )
    (own,) = (one["local"] for one in json.loads(result.stdout)[0]["addr_info"] if one)
    return str(own)


def put(lab: Lab, name: Name, key: str, value: str) -> bool:
    """Write a key, and return whether etcd acknowledged the write."""
    return etcdctl(lab, name, "put", key, value, check=False).stdout.strip() == "OK"


def get(lab: Lab, name: Name, key: str) -> str | None:
    """Read a key linearizably, waiting for a leader. Return None if the key does not exist."""
    found = query(lab, name, "get", key).get("kvs", [])
    return _text(found[0]["value"]) if found else None


def get_all(lab: Lab, name: Name, prefix: str = "") -> dict[str, str]:
    """Read all keys with this prefix linearizably, waiting for a leader."""
    found = query(lab, name, "get", prefix, "--prefix").get("kvs", [])
    return {_text(one["key"]): _text(one.get("value", "")) for one in found}


def _text(encoded: str) -> str:
    return base64.b64decode(encoded).decode()


def wait_for_write(lab: Lab, name: Name, key: str, value: str, seconds: float) -> float:
    """Retry a write until it is committed, and return the seconds that this took."""
    return lab.wait(lambda: put(lab, name, key, value), seconds, f"a write through {name}")


def is_voter(lab: Lab, name: Name) -> bool:
    """Return whether the member's etcd reports that it is a voter and has a leader."""
    done = etcdctl(lab, name, "endpoint", "status", "-w", "json", check=False)
    if done.returncode != 0 or not done.stdout.strip():
        return False
    status = json.loads(done.stdout)[0]["Status"]
    return bool(status.get("leader")) and not status.get("isLearner", False)


def rotate(lab: Lab, signer: Name, *words: str) -> Any:
    """Run `keel mesh etcd rotate-ca`, and return its JSON document."""
    argv = ["keel", "mesh", "etcd", "rotate-ca", *words, "--json"]
    return json.loads(lab.exec(signer, argv, timeout=ROTATION_SECONDS).stdout)


def restart_around(lab: Lab, name: Name, script: str) -> None:
    """Stop a member's etcd, run a script, and start etcd.

    The tend lock is held throughout, because the etcd timer would otherwise start etcd too early.
    """
    steps = f"systemctl stop etcd.service; {script}; systemctl start --no-block etcd.service"
    lab.exec(name, without_passes("sh", "-euc", steps))


def without_passes(*argv: str) -> list[str]:
    """Wrap a command so that it holds the tend lock."""
    return ["flock", "/run/keel/tend.lock", *argv]


def wait_for_voters(lab: Lab, names: Sequence[Name], seconds: float = BOOTSTRAP_SECONDS) -> None:
    """Wait until each of these members is a voter."""
    for name in names:
        lab.wait(partial(is_voter, lab, name), seconds, f"{name} to be a voter")


def rejoin_as_learner(lab: Lab, name: Name) -> None:
    """Give a cluster of founders a past: the voter loses its data, and joins again as a learner."""
    wait_for_voters(lab, (name,))
    lose = "systemctl stop etcd.service; rm -r /var/lib/keel-etcd/data/member"
    lab.exec(name, without_passes("sh", "-euc", lose))

    def recovers() -> bool:  # Without this member, the other voters may first need an election.
        return lab.exec(name, ["keel", "mesh", "etcd", "recover"], check=False).returncode == 0

    lab.wait(recovers, PATIENCE_SECONDS, f"{name} to recover")
    wait_for_voters(lab, (name,))


def expect_one_cluster(lab: Lab, report: Report, names: Sequence[Name], key: str) -> Cluster:
    """Check that these members are the only voters of one cluster. Raises Failed.

    Also check that a write through the first member can be read through the last.
    """
    with ThreadPoolExecutor(len(names)) as pool:
        seen = dict(zip(names, pool.map(partial(cluster, lab), names), strict=True))
        own = list(pool.map(partial(address, lab), names))
    first = seen[names[0]]
    if any(other != first for other in seen.values()):
        raise Failed(f"the members do not agree on one cluster: {seen}")
    wanted = sorted(f"https://[{one}]:2380" for one in own)
    urls = sorted(url for _, url, learner in first.members if not learner)
    report.expect(urls == wanted, f"cluster {first.identity} has the voters {', '.join(names)}")
    wait_for_write(lab, names[0], key, f"by {names[0]}", PATIENCE_SECONDS)
    read = get(lab, names[-1], key)
    report.expect(read == f"by {names[0]}", f"{names[-1]} reads the key that {names[0]} wrote")
    return first
