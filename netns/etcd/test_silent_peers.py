"""etcd's check at its start does not wait for a silent member, and still asks the other members."""

from __future__ import annotations

import subprocess

from keel.mesh.etcdconf.env_file import SNAPSHOT_ENTRIES
from keel.mesh.wireguard import silent_peers
from netns.etcd.cluster import Network, address, run, until


def test_only_the_dead_member_is_left_out_of_the_comparison(cluster: Network) -> None:
    _, b, c = cluster.members.values()
    # etcd compares its data only after its first snapshot.
    for _ in range(SNAPSHOT_ENTRIES):
        cluster.client("b").put(b"key", b"value")
    until(lambda: "saved snapshot" in b.log.read_text())
    b.kill()
    c.kill()
    run(*c.inside("ip", "link", "set", "eth0", "down"))
    rules = silent_peers.rules([address("a"), address("c")])
    subprocess.run(b.inside("nft", "-f", "-"), input=rules, text=True, check=True)
    until(lambda: str(address("a")) not in run(*b.inside("nft", "list", "ruleset")))
    b.start("abc")
    until(lambda: cluster.client("b").status().leader)
    failed = [line for line in b.log.read_text().splitlines() if "failed hash kv request" in line]
    (refused,) = (line for line in failed if "connection refused" in line)
    assert str(address("c")) in refused


def test_a_member_that_refuses_to_wait_for_a_starting_one_still_serves(cluster: Network) -> None:
    a, b, _c = members = cluster.members.values()
    for _ in range(SNAPSHOT_ENTRIES):
        cluster.client("b").put(b"key", b"value")
    until(lambda: all("saved snapshot" in one.log.read_text() for one in (a, b)))
    for member in members:
        member.kill()
    # Without the timeout, the election shows that it needs no connection from a.
    rules = silent_peers.rules([], [b.address]).replace(f"{silent_peers.REFUSE_SECONDS}s", "1h")
    subprocess.run(a.inside("nft", "-f", "-"), input=rules, text=True, check=True)
    b.start("abc")
    until(lambda: b.log.read_text().count("starting etcd server") == 2)
    a.start("abc")
    until(lambda: cluster.client("a").status().leader)
    assert str(b.address) in run(*a.inside("nft", "list", "ruleset"))
    failed = [line for line in a.log.read_text().splitlines() if "failed hash kv request" in line]
    (refused,) = (line for line in failed if str(b.address) in line)
    assert "connection refused" in refused
