"""A pass reads each file once. A message that arrives later does no harm and is not lost."""

import shutil
from collections import Counter
from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest

from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate.state import State
from keel.results.outcome import Result
from keel.system.files import DurableFiles
from tests.flow.arranged import begun
from tests.flow.held import status_json
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours


class WatchedFiles(DurableFiles):
    def __init__(self, disk, before_read: Callable[[Path], object]):
        super().__init__(disk)
        self.before_read = before_read

    def read(self, path, *, max_bytes=1 << 20):
        self.before_read(path)
        return super().read(path, max_bytes=max_bytes)


@begun
def make_idle(world: World, names: str) -> None:
    world.cluster(names, spare="e")
    world.timers(*names, rounds=2)


def tend_without_status(world):
    assert world.tend_step("a", "alerts").text == "skipped, because the last check was recent"


def tend_with_status(world):
    world.host("a").paths.alerts_checked.unlink()
    assert world.tend_step("a", "alerts").text == "no new alerts, 0 open"


def full_status(world):
    assert status_json(world.host("a"))["warnings"] == []


def sync(world):
    world.sync("a")


TEND = {
    "both the node and the spec depend on it": "window.json",
    "both the clock check and the pruning of the CRL use it": "clock.json",
    "etcd may have started between two steps": "etcd-loaded.json",
    "one function judges a restored disk, before the count is compared": "lived",
    "that function compares the data's count too": "cluster.json marker.json",
    "the count must be both published and in the data's marker": "lived",
    "each query of etcd judges the evidence of its work": "etcd-worked.json " * 2,
    "a message may have made the fast timer due": "cluster.json formation.json record queue.json",
    "the cluster record must carry the envelope of the signer's statement": "holder",
    "the newest snapshot's note has its cluster, and whether it is readable": "snapshot-note",
    "twice, the newest snapshot must be from this mesh": "snapshot-note cluster.json " * 2,
    "the link to the database, which is checked and renewed, has the attempt": "cluster.json " * 2,
    "a program's command that this pass has begun needs the fast timer": "program-turn.json",
    "the encrypted copy must still have the signer's files": (
        "root.pem root.key restored.json grants.jsonl formation.json growth.json recovery-file"
    ),
}
STATUS = {
    "the warnings about the disk and about the quota use the sample": "space-sample.json " * 2,
    "the sample's quota is valid only for the same run of etcd": "etcd-loaded.json",
    "status reads it on both sides of its ping": "window.json cluster.json",
    "the status judges whether the data was restored": "cluster.json marker.json",
    "before the ping, to give a silent member a short timeout": "liveness.json paths.json",
}
LOCAL_ETCD = {
    "the status queries etcd again": "etcd-worked.json",
    "status observes etcd after the steps": "marker.json 50-keel.conf etcd-loaded.json lived",
    "the step and the status both need the running quota": "space-sample.json",
    "the step and the status both choose the next quota": "space-sample.json",
    "the status counts the recent elections, and judges a failed delivery": "alerts.json " * 2,
    "status reports whether this node has the recovery files": "recovery-file " * 2,
    "status reports what the step `updates` recorded": "etcd-package.json",
    "both the disk counter and status depend on a clone": "self-signed.json",
}
UNAPPLIED = {
    "the advice about unapplied edits reads the spec as `keel diff` does": "spec.yaml .spec.json",
    "that advice compares etcd's wanted and loaded settings": "50-keel.conf etcd-loaded.json",
    "the wanted quota may be the running one": "space-sample.json " * 2,
    "the table of settings has the wanted quota too, and its source": "space-sample.json " * 2,
    "that table has the values in force": "etcd-loaded.json space-sample.json",
}
SYNC = {
    "the time is stored only if the clock is confirmed": "clock.json",
    "under the lock, before a copy is written": "spec.yaml .spec.json genesis trust.json",
    "under the lock, before the interface is set": "window.json network.json " * 2,
    "before and after the members answered": "liveness.json clock.json self-signed.json",
    "for the peers, and under the lock before the hints are written": "reach.json " * 2,
    "the members' answers may have made a token needless": "invite " * 2,
    "the members' answers may have shown a restore, which cancels the invites": "invite " * 2,
    "the members' answers may have brought host names": "reach.json",
    "the self record announces the new sample of the space": "space-sample.json",
    "the look for the key's file is compared with the last one": "recovery-key-file.json " * 2,
    "the new samples show whether an outage has begun or ended": "liveness.json",
    "the new quota shows whether the database is nearly full": "space-sample.json",
}
OWN_CHANNEL = {
    "the channel, which shares the fake's files, serves the status": (
        "spec.yaml .spec.json network.json window.json"
    )
}
READ_AGAIN = {
    tend_without_status: TEND,
    tend_with_status: TEND | STATUS | LOCAL_ETCD | OWN_CHANNEL,
    full_status: STATUS
    | UNAPPLIED
    | OWN_CHANNEL
    | {"both the node and the spec depend on it": "window.json"},
    sync: SYNC,
}
"""For each kind of pass: a reason, and the files that are read once more for it."""


@pytest.mark.parametrize("run", READ_AGAIN)
def test_an_idle_signer_reads_each_file_once(world, run):
    make_idle(world, "abc")
    node, reads = world.net.nodes["a"], list[Path]()
    node.files = WatchedFiles(node.disk, reads.append)
    run(world)
    assert node.paths.signing_key in reads
    repeats = (Counter(reads) - Counter(set(reads))).elements()
    kinds = {"invites": "invite", "snapshots": "snapshot-note", "recovery": "recovery-file"}
    again = Counter(kinds.get(path.parent.name, path.name) for path in repeats)
    allowed = Counter(" ".join(READ_AGAIN[run].values()).split())
    assert again - allowed == {}


def tend_interrupted(world, at_read: int, event: Callable[[], object]) -> bool:
    """Run a tend on the signer, and call `event` before its n-th read outside the lock.

    Return False if the tend has fewer reads. Like the channel, the event writes through its own
    Files, so the tend does not notice the writes.
    """
    node, numbers = world.net.nodes["a"], count()
    channel_files = node.files

    def before_read(_path):
        if node.paths.lock not in node.locks.held and next(numbers) == at_read:
            node.files = channel_files
            event()

    node.paths.alerts_checked.unlink()
    node.files = WatchedFiles(node.disk, before_read)
    results = world.tend("a")
    assert [step for step in results if step.result is Result.FAILED] == [], at_read
    (catch_up,) = (step for step in results if step.name == "memory")
    assert catch_up.result is Result.NOTHING, at_read
    assert not [step for step in results if "was restored" in step.text], at_read
    assert not node.paths.signer_restored.exists(), at_read
    assert not [line for line in node.console.said if line.startswith("alert:")], at_read
    return node.files is channel_files


def own_serial(world, name):
    grant = State(world.host(name)).intermediate
    assert grant is not None
    return certs.serial_of(grant[1].certificate)


def join(world, at_read):
    make_idle(world, "abc")
    token = world.invite("a")
    if not tend_interrupted(world, at_read, lambda: world.join("e", token)):
        return False
    serial = own_serial(world, "e")
    world.rest(*"abce")
    assert world.formed("abce"), at_read
    ledger = State(world.host("a")).ledger
    assert serial in {line.serial for line in ledger.lines} - ledger.revoked.keys(), at_read
    return True


def grant(world, at_read):
    """A member shows the pass a certificate that the ledger lacked when the pass read it."""
    make_idle(world, "abc")
    old = own_serial(world, "b")

    def enrol_again():
        shutil.rmtree(world.host("b").paths.intermediate(1))
        world.tend("b")

    if not tend_interrupted(world, at_read, enrol_again):
        return False
    ledger = State(world.host("a")).ledger
    assert own_serial(world, "b") in {line.serial for line in ledger.lines} - {old}, at_read
    return True


def leave(world, at_read):
    make_idle(world, "abcd")
    serial = own_serial(world, "d")
    if not tend_interrupted(world, at_read, lambda: world.leave("d")):
        return False
    world.settle()
    for name in "abc":
        crl = State(world.host(name)).crl
        assert crl is not None
        assert serial in {entry.serial for entry in crl.revoked}, at_read
    return True


@pytest.mark.parametrize("story", [join, grant, leave])
def test_a_message_during_a_tend_neither_stops_the_signer_nor_is_lost(tmp_path, story):
    at_read = stride = 15  # 1 tries every read, and takes minutes
    while story(World(tmp_path / str(at_read)), at_read):
        at_read += stride
    assert at_read > 3 * stride


def test_the_status_after_a_long_wait_includes_a_member_that_joined_during_the_wait(world):
    make_idle(world, "abc")
    token = world.invite("a")
    textfile = world.host("a").paths.textfile
    textfile.parent.mkdir(parents=True, exist_ok=True)

    def join_slowly():
        world.join("e", token)
        world.net.clock.sleep(10)

    assert tend_interrupted(world, 45, join_slowly)
    assert 'keel_mesh_members{state="up"} 3.0' in textfile.read_text()
