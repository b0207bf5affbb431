"""The tests of tests/etcd/files_kit.py on Debian's etcd, and the logs that the fake lacks."""

from __future__ import annotations

import io
import shutil
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from keel.entrypoints.composition_root import compose
from keel.mesh.etcd.backup import salvage
from keel.mesh.etcd_ids import peer_url
from keel.mesh.etcdclient import GatewayClient
from keel.mesh.etcdstate import RecordState
from keel.places.paths import Paths
from keel.ports import Completed, Host
from keel.ports.local_etcd import DataProgress
from keel.results.errors import EtcdError
from netns.etcd.cluster import ELECTIONS, Member, Network, run, until
from netns.etcd.test_restore import etcdctl, program
from netns.machines.process import SHORT_PATIENCE_SECONDS
from tests.etcd.files_kit import KEY, Etcds, SharedTests, expect_true_files, progress, whole_log

SETTINGS = {
    "ETCD_HEARTBEAT_INTERVAL": "100",
    "ETCD_ELECTION_TIMEOUT": "1000",
    "ETCD_SNAPSHOT_COUNT": "10",
    "ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES": "2",
}
"""These only shorten the tests."""
UNCOMMITTED = 12
"""More entries than three starts and their elections add."""


class ImagePrograms:
    """Runs the image's etcdutl. The test's machine has no user `etcd`."""

    def __init__(self, host: Host) -> None:
        self._proc = host.proc

    def run(self, argv: Sequence[str], **options: Any) -> Completed:
        name, *words = argv
        programs = {"etcdutl": str(program("appliance", "etcdutl")), "chown": "true"}
        return self._proc.run((programs.get(name, name), *words), **options)


class RealEtcds(Etcds):
    """The hosts have only etcd's files."""

    def __init__(self, network: Network, founders: str = "a") -> None:
        self._network = network
        for name in founders:
            self._member(name).start(founders)
        until(lambda: all(self.client(name).count_keys() for name in founders))

    def _member(self, name: str) -> Member:
        if name not in self._network.members:
            self._network.member(name).settings = SETTINGS
        return self._network.members[name]

    def host(self, name: str) -> Host:
        scratch = self._member(name).scratch
        paths = Paths(scratch / "root")
        if not paths.etcd_data.parent.exists():
            paths.etcd_data.parent.parent.mkdir(parents=True)
            paths.etcd_data.parent.symlink_to(scratch)
        host = compose(verbose=False, stderr=io.StringIO(), paths=paths)
        return structs.replace(host, proc=ImagePrograms(host))

    def client(self, name: str) -> GatewayClient:
        return self._network.client(name)

    def eventually(self, act: Callable[[], object]) -> None:
        end = time.monotonic() + SHORT_PATIENCE_SECONDS
        while time.monotonic() < end:
            with suppress(AssertionError, EtcdError):
                act()
                return
            time.sleep(0.2)
        act()

    def add_learner(self) -> int:
        d = self._member("d")
        added = self.client("a").add_learner(peer_url(d.address))
        d.start("ad", RecordState.EXISTING)
        until(self.client("d").status)  # It serves once it has applied its own client URL.
        return added.id

    def link(self, name: str, state: str) -> None:
        run("ip", "link", "set", f"to-{name}", state)

    def copy_from_leader(self, write: Callable[[], None]) -> None:
        self.link("d", "down")
        self._member("a").kill()  # Otherwise TCP delivers the entries later.
        self._member("a").start("a")
        until(self.client("a").count_keys)
        write()
        self.link("d", "up")

    def save_snapshot(self) -> Path:
        file = self._member("a").scratch / "snapshot"
        etcdctl(self._member("a"), "snapshot", "save", str(file))
        return file

    def restore_alone(self) -> None:
        file, host = self.save_snapshot(), self.host("a")
        for member in self._network.members.values():
            member.kill()
        salvage.make_data(host, file, self._member("a").address, "another-token")
        shutil.rmtree(host.paths.etcd_data)
        host.paths.etcd_next_data.rename(host.paths.etcd_data)

    def start_alone(self) -> None:
        self._member("a").start("a")
        until(self.client("a").count_keys)


class TestOnDebiansEtcd(SharedTests):
    @pytest.fixture
    def etcds(self, network: Network) -> Etcds:
        return RealEtcds(network)


def test_the_database_keeps_index_and_term_of_one_entry_across_elections(network: Network) -> None:
    etcds = RealEtcds(network)
    member, host = network.members["a"], etcds.host("a")
    for _ in range(2):
        etcds.client("a").put(KEY, b"value")
        etcds.client("a").commit_noop()
        member.kill()
        etcds.start_alone()
        data = progress(host)
        assert whole_log(host).position_of(data.applied).term == data.term
        assert data.applied <= data.end


def test_a_log_whose_end_was_overwritten_ends_earlier_than_before(network: Network) -> None:
    # Without its followers, a leader accepts writes only for this long.
    network.member("b").settings = SETTINGS | {"ETCD_ELECTION_TIMEOUT": "50000"}
    etcds = RealEtcds(network, "abc")
    for _ in ELECTIONS:
        if before := leave_uncommitted_entries(network, etcds):
            break
    assert before is not None
    etcds.client("a").put(KEY, b"committed")
    expect_true_files(etcds, "b")
    after = progress(etcds.host("b"))
    assert after.end < before.end
    assert after.end_term > before.end_term


def leave_uncommitted_entries(network: Network, etcds: RealEtcds) -> DataProgress | None:
    """b logs writes alone, and returns after a and c have elected another leader."""
    a, b, c = (network.members[name] for name in "abc")
    etcd = etcds.client("b")
    own = etcd.status().member_id

    def let_b_lead() -> bool:
        for name in "ac":
            with suppress(EtcdError):
                etcds.client(name).move_leader(own)
        return etcd.status().leader == own

    def is_long() -> bool:
        return progress(etcds.host("b")).end > commit + UNCOMMITTED

    until(let_b_lead)
    a.kill()
    c.kill()
    commit = etcd.status().raft_index
    while etcd.status().leader == own and not is_long():
        with suppress(EtcdError):
            etcd.put(KEY, b"never committed", timeout_seconds=0.3)
    b.kill()
    data = progress(etcds.host("b")) if is_long() else None
    a.start("abc")
    c.start("abc")
    until(etcds.client("a").count_keys)
    b.start("abc")
    until(etcd.count_keys)
    return data
