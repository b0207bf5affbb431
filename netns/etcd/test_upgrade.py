"""A rolling upgrade from Debian 13's etcd to the newest 3.5, while a client writes."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keel.mesh.etcd.cluster import member_list, upgrade
from keel.mesh.etcd.cluster.defragmentation import Database
from keel.mesh.etcd.local import data_hash
from keel.mesh.etcd_errors import NAMELESS
from keel.mesh.etcdstate import RecordState
from keel.results.errors import EtcdError
from netns.etcd.cluster import Network, address, until
from netns.etcd.test_membership import add, host, why_not
from netns.images import image
from netns.machines.process import PATIENCE_SECONDS

EVERYONE = "abcde"


@contextmanager
def writing(network: Network) -> Iterator[list[bytes]]:
    """Write keys through each member in turn. Yield the keys that etcd has acknowledged."""
    acknowledged: list[bytes] = []
    stopped = threading.Event()

    def write() -> None:
        number = 0
        while not stopped.is_set():
            key = b"key-%06d" % number
            try:
                client = network.client(EVERYONE[number % len(EVERYONE)])
                client.put(key, b"x", timeout_seconds=5)
                acknowledged.append(key)
            except EtcdError:
                pass  # This member is restarting.
            number += 1
            stopped.wait(0.02)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield acknowledged
    finally:
        stopped.set()
        thread.join()


def databases(network: Network) -> tuple[Database, ...]:
    return tuple(
        Database(name=name, address=address(name), status=network.client(name).status())
        for name in EVERYONE
    )


def listed_learners(network: Network, name: str) -> int:
    """Count the learners in a member's database file, which is what etcd 3.6 reads."""
    client = network.client(name)
    until(lambda: client.get(b"early"))  # A linearizable read waits for all committed entries.
    client.defragment(timeout_seconds=PATIENCE_SECONDS)  # Flushes etcd's batched writes.
    argv = (*upgrade.COUNT_LEARNERS, str(network.members[name].scratch / "data/member/snap/db"))
    return int(subprocess.run(argv, check=False, capture_output=True).stdout)


def add_and_promote(network: Network, names: str) -> None:
    """Add the last of these members as a learner and promote it."""
    learner = add(network, names[-1])
    network.members[names[-1]].start(names, RecordState.EXISTING)
    until(lambda: not why_not(member_list.promote, host(network), learner))


def restart(network: Network, name: str) -> None:
    """Restart the member with its current binary and wait until it serves."""
    network.members[name].start(EVERYONE, RecordState.EXISTING)
    until(lambda: network.client(name).get(b"early", timeout_seconds=5) == b"kept")


def expect_only_the_corrupt_member_found(network: Network) -> None:
    """After the upgrade the members' databases differ in their lists of members."""
    bad = network.members["b"]
    database = bad.scratch / "data/member/snap/db"
    network.client("a").put(b"value", b"the right value")
    until(lambda: b"the right value" in database.read_bytes())

    def rewrite(old: bytes, new: bytes) -> None:
        bad.kill()
        database.write_bytes(database.read_bytes().replace(old, new))
        bad.start(EVERYONE, RecordState.EXISTING)
        until(lambda: network.client("b").get(b"value") == new)

    rewrite(b"the right value", b"a wrong value..")
    network.client("a").raise_corruption_alarm(NAMELESS)  # etcd 3.5 names no member in the alarm.
    wrong = {network.client("b").status().member_id}
    until(lambda: data_hash.find_differing(host(network)) == wrong)
    rewrite(b"a wrong value..", b"the right value")
    network.client("a").disarm(NAMELESS)


def test_an_upgrade_loses_no_write_and_clears_the_stale_learner_flags(
    cluster: Network, tmp_path: Path
) -> None:
    (package,) = (image.layer("newer") / "repo").glob("etcd-server_*.deb")
    subprocess.run(["dpkg-deb", "-x", package, tmp_path / "newer"], check=True)
    cluster.client("a").put(b"early", b"kept")
    add_and_promote(cluster, "abcd")
    add_and_promote(cluster, EVERYONE)
    assert listed_learners(cluster, "d") > 0
    with writing(cluster) as acknowledged:
        for one in sorted(databases(cluster), key=lambda each: each.leads):
            cluster.members[one.name].kill()
            cluster.members[one.name].program = tmp_path / "newer/usr/bin/etcd"
            restart(cluster, one.name)
            assert data_hash.find_disagreement(host(cluster), map(address, EVERYONE)) is None
        enough = len(acknowledged) + 20
        until(lambda: len(acknowledged) > enough)
    held = cluster.client("e").read_range(b"key-", b"\0", limit=2 * len(acknowledged), revision=0)
    assert set(acknowledged) <= {one.key for one in held.keys}
    until(lambda: len({cluster.client(name).data_hash() for name in EVERYONE}) == 1)
    expect_only_the_corrupt_member_found(cluster)
    upgrade.refuse_series(databases(cluster), "3.6.0")
    for name in EVERYONE:  # The last member lists learners until the others have restarted.
        cluster.members[name].kill()
        restart(cluster, name)
    for name in EVERYONE:
        assert listed_learners(cluster, name) == 0
