"""A member that copies etcd's data: what the commands show, and what must not interrupt it."""

import os

import pytest

from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd.local import data_transfer
from keel.mesh.etcd.local.transfer_progress import DataCopy, seconds_left
from keel.mesh.etcd_ids import id_text
from keel.mesh.etcdstate import Lived, Stage, files
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.ports.etcd import Transfers
from keel.values.record_types import replace
from tests.fakes import boltdb
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_and_a_learner, three_voters
from tests.flow.held import codes, status_json
from tests.flow.monitoring.warning_causes_kit import hint_of
from tests.flow.replace.replace_kit import die

MB = 1 << 20
PROGRESS = "copying the data from a: 1 of 4 MB, about 5 minutes left"

three = given(three_voters)
with_learner = given(three_and_a_learner)


def touch(world, path, *, seconds_ago):
    when = world.net.clock.now().timestamp() - seconds_ago
    os.utime(path, (when, when))


def hold_start(world, name):
    """The member's etcd has been starting for more than ten minutes."""
    world.etcd.lead("a")
    world.etcd.processes[name].is_held = True
    world.net.nodes[name].units.unit(UNIT).is_overdue = True


def copy_database(world, name, *, idle_seconds=0):
    """The member has received a quarter of the database from a within 100 s."""
    sender, receiver = world.etcd.processes["a"], world.etcd.processes[name]
    sender.transfers = Transfers(sends_to=frozenset({receiver.member}))
    receiver.transfers = Transfers(receives_from=frozenset({sender.member}))
    file = world.host(name).paths.etcd_raft_snapshots / "tmp1132921476"
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(boltdb.database({}, {}, {}, bytes(4 * MB))[:MB])
    touch(world, file, seconds_ago=idle_seconds)
    touch(world, file.parent, seconds_ago=idle_seconds + 100)


def starts(world, name):
    return world.net.nodes[name].units.unit(UNIT).starts


@pytest.fixture
def copying(three):
    hold_start(three, "c")
    copy_database(three, "c")
    return three


@pytest.mark.parametrize("at", "abc")
def test_every_member_shows_the_copy(copying, at):
    (row,) = status_json(copying.host(at))["etcd"]["data_copies"]
    assert (row["member"], row["from"], row["received_bytes"]) == ("c", "a", MB)
    assert (row["total_bytes"] >> 20, row["seconds_left"]) == (4, 302)
    for command in ("mesh status", "mesh etcd status"):
        assert f"etcd on c is {PROGRESS}" in typed(copying, at, command)[1]


def test_a_copy_that_cannot_fit_says_so(copying):
    copying.net.nodes["c"].machine.free = MB
    assert "1 of 4 MB, but its disk lacks 3 MB" in " ".join(
        typed(copying, "a", "mesh status")[1].split()
    )


def test_an_unknown_sender_is_taken_for_the_leader(copying):
    copying.etcd.processes["c"].transfers = Transfers(receives_from=frozenset({0xB}))
    assert PROGRESS in typed(copying, "b", "mesh status")[1]


def test_a_wait_for_the_voter_shows_the_copy(copying):
    status, _, err = typed(copying, "a", "mesh status --wait 1s")
    assert (status, err[-1]) == (4, f"keel: etcd on c is {PROGRESS}")
    assert f"etcd on c is {PROGRESS}" in copying.net.nodes["a"].console.waited


@pytest.mark.parametrize("is_running", [False, True], ids=["at its start", "after an outage"])
def test_a_voter_that_copies_is_not_down(three, is_running):
    if is_running:
        three.etcd.lead("a")
        three.etcd.hang("c")
        three.net.clock.sleep(100)
    else:
        hold_start(three, "c")
    copy_database(three, "c")
    assert "etcd-down" not in codes(three, "c")
    assert hint_of(three, "c", "etcd-starting").startswith("wait")
    assert hint_of(three, "a", "etcd-voter-silent").startswith("wait")


@pytest.mark.parametrize("line", ["restart", "recover", "tend"])
def test_no_command_restarts_the_copy(copying, line):
    copy_database(copying, "c", idle_seconds=-60)  # The file also grows while `restart` waits.
    before = starts(copying, "c"), list(copying.etcd.log)
    _, out, err = typed(copying, "c", f"mesh etcd {line}")
    assert PROGRESS in "".join([out, *err])
    assert (starts(copying, "c"), copying.etcd.log) == before


@pytest.mark.parametrize("name", "ad", ids=["sender", "receiver"])
def test_no_pass_interrupts_either_end(with_learner, name):
    hold_start(with_learner, "d")
    copy_database(with_learner, "d")
    waiting = restart.in_turn(with_learner.host(name), with_learner.loaded(name), pytest.fail)
    assert waiting.waiting_for == "the end of a copy"


@pytest.mark.parametrize("idle_seconds", [None, 121], ids=["no copy", "a copy that stands still"])
def test_a_start_that_hangs_is_reported_and_can_be_repeated(three, idle_seconds):
    hold_start(three, "c")
    if idle_seconds:
        copy_database(three, "c", idle_seconds=idle_seconds)
    assert "`keel mesh etcd restart`" in hint_of(three, "c", "etcd-down")
    assert typed(three, "c", "mesh etcd restart")[0] == 0
    assert "etcd-down" not in codes(three, "c")


def test_a_start_that_hangs_is_repeated_for_the_quorum(three):
    hold_start(three, "c")
    die(three, "b")
    three.etcd.shut.add("c")
    assert "`keel mesh etcd restart`" in hint_of(three, "c", "etcd-down")


def test_a_start_that_only_follows_the_new_writes_is_no_copy(three):
    hold_start(three, "c")
    received = {three.etcd.processes["a"].member: 10 * MB}
    transfers = Transfers(received_bytes=received, db_used_bytes=three.etcd.used)
    three.etcd.processes["c"].transfers = transfers
    touch(three, three.host("c").paths.etcd_log / "0.wal", seconds_ago=0)
    assert "etcd-down" in codes(three, "c")


def test_a_receiver_without_a_name_still_counts(copying):
    copying.etcd.processes["a"].transfers = Transfers(sends_to=frozenset({0xB}))
    host, node = copying.host("a"), copying.loaded("a")
    (name,) = data_transfer.receivers(host, node, node.address)
    assert name == f"the member {id_text(0xB)}"


def test_a_copy_does_not_excuse_a_restored_disk_from_its_recovery(copying):
    host = copying.host("c")
    host.save(host.paths.disk_counter, Lived(counter=0))
    assert "Added this member to etcd again" in typed(copying, "c", "mesh etcd recover")[1]


@pytest.mark.parametrize("is_promoted", [False, True], ids=["learner", "just promoted"])
def test_a_new_member_whose_start_hangs_is_reported(with_learner, is_promoted):
    host, process = with_learner.host("d"), with_learner.etcd.processes["d"]
    host.save(host.paths.etcd_cluster, replace(files.load_cluster(host), stage=Stage.STARTING))
    process.cluster.members[process.member].learner = not is_promoted
    hold_start(with_learner, "d")
    assert "`keel mesh etcd restart`" in hint_of(with_learner, "d", "etcd-down")


def test_the_file_of_a_killed_copy_is_no_copy(copying):
    copying.etcd.processes["c"].transfers = Transfers()
    assert data_transfer.incoming(copying.host("c"), copying.loaded("c")) is None


def test_a_member_that_receives_the_log_shows_that_too(three):
    hold_start(three, "c")
    three.etcd.used = 40 * MB
    received = {0: 100, three.etcd.processes["a"].member: 10 * MB}
    three.etcd.processes["c"].transfers = Transfers(received_bytes=received, db_used_bytes=12 * MB)
    touch(three, three.host("c").paths.etcd_log / "0.wal", seconds_ago=0)
    assert (
        "etcd on c is copying the data from a: 10 of 38 MB" in typed(three, "b", "mesh status")[1]
    )
    assert "etcd-down" not in codes(three, "c")


def test_a_file_that_fills_during_a_copy_is_reported_at_once(copying):
    copying.etcd.used = 210 * MB
    hint = hint_of(copying, "a", "etcd-fills")
    assert "`systemctl mask --now etcd` on c" in hint
    assert "defrag" not in hint
    copying.net.clock.sleep(300)
    copying.tend("a")
    (alert,) = (one for one in load_alerts(copying.host("a")).open if one.code == "etcd-fills")
    assert "while this node sends it to c" in alert.text
    assert "journal" in alert.told


@pytest.mark.parametrize(
    ("used_mb", "ends_soon", "warns"), [(120, False, False), (130, False, True), (130, True, False)]
)
def test_a_long_copy_warns_from_half_the_quota_on(copying, used_mb, ends_soon, warns):
    copying.etcd.used = used_mb * MB
    if ends_soon:
        touch(copying, copying.host("c").paths.etcd_raft_snapshots, seconds_ago=10)
    assert ("etcd-fills" in codes(copying, "a")) is warns


@pytest.mark.parametrize("silent", ["a", "d"])
def test_a_learner_is_not_replaced_while_either_end_reports_its_copy(with_learner, silent):
    hold_start(with_learner, "d")
    copy_database(with_learner, "d")
    with_learner.etcd.processes[silent].transfers = Transfers()
    _, error = document(with_learner, "a", "mesh etcd form --replace-learner d")
    assert error["rule"] == "replace-learner-answers"
    assert "`systemctl mask --now etcd` on d" in error["remedy"]


def test_defrag_refuses_a_leader_that_sends_its_database(copying):
    copying.etcd.full.add("a")
    status, error = document(copying, "b", "mesh etcd defrag")
    assert (status, error["rule"]) == (3, "space-copying")
    assert "`systemctl mask --now etcd` on c" in error["remedy"]


def test_the_mask_that_ends_a_learners_copy_stays(with_learner):
    units = with_learner.net.nodes["d"].units
    units.stop(UNIT)
    units.unit(UNIT).masked = True
    with_learner.tend("d")
    assert units.unit(UNIT).masked
    units.unit(UNIT).masked = False
    with_learner.tend("d")
    assert "d" in with_learner.etcd.processes


def test_the_display_of_recover_ends_when_the_copy_stands_still(copying):
    assert not restart.follow_copy(copying.host("c"))
    assert f"etcd is {PROGRESS}" in copying.net.nodes["c"].console.waited


@pytest.mark.parametrize(
    ("received", "total", "elapsed", "expected"),
    [(10, 40, 60, 180), (41, 40, 60, 0), (10, None, 60, None), (0, 40, 60, None), (1, 40, 1, None)],
)
def test_the_time_left_follows_from_the_average_rate(received, total, elapsed, expected):
    assert seconds_left(received, total, elapsed) == expected


def test_an_answer_with_a_negative_figure_is_invalid():
    with pytest.raises(ValueError, match="out of range"):
        DataCopy(received_bytes=-1)
