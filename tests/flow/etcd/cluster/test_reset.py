"""`keel mesh etcd reset`: a survivor rebuilds the cluster after most voters are lost."""

from pathlib import Path

import pytest

from keel.cli.etcd import reset as cli_reset
from keel.mesh.channel import rpc
from keel.mesh.etcd.backup import snapshots
from keel.mesh.etcd.cluster import reset as reset_flow, reset_record
from keel.mesh.etcd.local import service as local_etcd
from keel.mesh.etcdmsg import Ask, save_received
from keel.mesh.etcdmsg.cluster_messages import LOG, LogAnswer
from keel.mesh.etcdstate import Reset, Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse
from keel.mesh.membership.records import RESET as RESET_RECORD, ResetRecord
from keel.mesh.node import catch_up, store
from keel.ports import Completed
from keel.ports.snapshots import Selection
from keel.results.errors import (
    DeadlinePassed,
    DiskTrouble,
    Exit,
    PeerError,
    Refused,
    StateCorrupt,
    UsageError,
)
from keel.results.outcome import Result
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, Fingerprint, FormationId
from tests.fakes.etcd import UNIT
from tests.fakes.raftlog import ENTRY, file_of, message
from tests.flow.commands import document, typed
from tests.flow.etcd.cluster.member_replacement_kit import refused
from tests.flow.etcd.cluster.reset_kit import RESET_DONE, reset
from tests.flow.faults.stories_reset import die, led, two_left
from tests.flow.growing import three_with_a_past
from tests.raises import raises

ASIDE = "var/lib/keel-etcd/data."


@pytest.fixture
def world(tmp_path):
    made = three_with_a_past(tmp_path)
    made.etcd.write_logs()
    return made


def cluster(world, name="a"):
    return world.etcd.processes[name].cluster


def voters(world):
    """Return the names of the voters of the cluster that a is in."""
    names = {world.loaded(name).address.packed.hex(): name for name in "abc"}
    return "".join(sorted(names[one.name[5:]] for one in cluster(world).voters()))


def test_the_survivor_serves_all_keys_alone(world):
    old = cluster(world)
    die(world, *"bc")
    assert reset(world, "b", "c") == RESET_DONE
    new = cluster(world)
    assert new.id != old.id
    assert (new.data, voters(world)) == (old.data, "a")
    assert new.revision > old.revision + 1_000_000
    world.host("a").etcd_at(LOCALHOST).put(b"late", b"written")
    assert files.load_cluster(world.host("a")).stage is Stage.FORMED
    kept = world.net.nodes["a"].paths.etcd_data.parent
    assert [one.name for one in kept.iterdir() if one.name.startswith("data.")]
    assert refused(lambda: reset(world, "b", "c")) == "reset-has-leader"


def test_the_refusal_for_a_blocked_voter_does_not_always_unblock_it(world):
    assert typed(world, "c", "mesh remove b --confirm b")[0] == Exit.HERE_ONLY
    die(world, "b")
    world.net.nodes["a"].units.stop(UNIT)
    steps = document(world, "c", "mesh etcd reset")[1]["next"]
    assert [(one["only_if"][0]["kind"], one["command"]) for one in steps] == [
        ("trusted", "keel mesh unblock b"),
        ("trusted", "keel mesh etcd reset"),
        ("lost", "keel mesh etcd reset --dead b"),
    ]


def test_the_plan_and_the_reset_itself_have_the_caution_for_patroni(world):
    die(world, *"bc")
    assert "Patroni" in typed(world, "a", "mesh etcd reset --dead b --dead c --dry-run")[1]
    reset(world, "b", "c")
    said = "\n".join(world.host("a").console.said)
    assert said.index("Patroni") < said.index("Saved this member's data")


@pytest.mark.simulated_hours
def test_returning_members_of_the_old_cluster_join_the_new_cluster(world):
    die(world, *"bc")
    reset(world, "b", "c")
    for name in "bc":
        world.boot(name)
    for _ in range(12):
        world.timers(*"abc", seconds=10.0)
        led = {one.cluster.id for one in world.etcd.processes.values() if world.etcd.led(one)}
        assert led == {cluster(world).id}
    assert voters(world) == "abc"
    rules = {getattr(error, "rule", "") for name, error in world.refused if name in "bc"}
    assert "start-cluster-ended" in rules
    assert world.host("b").etcd_at(LOCALHOST).get(b"early") == b"kept"


def test_old_members_learn_of_a_reset_from_any_member_before_their_etcd_starts(world):
    world.node("f", mode="cloud")
    world.join("f", world.invite("a"))
    world.timers(*"abcf")
    die(world, *"bc")
    reset(world, "b", "c")
    world.timers("a", "f")
    die(world, "a")
    for name in "bc":
        world.boot(name)
    assert "b" not in world.etcd.processes
    assert "c" not in world.etcd.processes


@pytest.mark.simulated_hours
def test_a_partitioned_old_cluster_is_abandoned_when_the_partition_heals(world):
    """b and c are declared dead, but are only cut off. They have a leader until the link heals."""
    world.net.partition("a", "bc")
    world.net.clock.sleep(20)
    reset(world, "b", "c")
    assert world.etcd.led(world.etcd.processes["b"])
    world.net.heal()
    world.timers(*"abc", seconds=10.0, rounds=12)
    assert voters(world) == "abc"
    assert cluster(world, "b") is cluster(world)


def test_the_dry_run_compares_the_logs_and_changes_nothing(tmp_path):
    world = two_left(tmp_path)
    report = cli_reset.reset.run(world.host("b"), dead=("c", "d"), dry_run=True)
    assert isinstance(report.document, dict)
    found = {one["name"]: one for one in report.document["members"]}
    assert {name: one["state"] for name, one in found.items()} == {
        "a": "answers",
        "b": "answers",
        "c": "dead",
        "d": "dead",
    }
    assert int(found["b"]["index"]) == int(found["a"]["index"]) + 1
    steps = [one["action"] for one in report.document["steps"]]
    assert steps == [
        *("stop-etcd", "take-snapshot", "sign-record", "set-data-aside", "start-etcd"),
        *("add-learner",) * 3,
    ]
    assert "MEMBER" in report.text
    assert f"stop {UNIT}" not in world.net.nodes["b"].effects.done
    other = cli_reset.reset.run(world.host("a"), dead=("c", "d"), dry_run=True)
    assert other.exit is Exit.REFUSED
    assert "hint: run `keel mesh etcd reset --dead c --dead d` on b" in other.notes


def test_a_reset_is_refused_unless_most_voters_are_lost_and_declared_dead(world):
    assert refused(lambda: reset(world)) == "reset-has-leader"
    assert refused(lambda: reset(world, at="d")) == "not-in-mesh"
    die(world, "c")
    world.etcd.shut.add("b")  # A firewall blocks etcd's peer port. Two of three voters survive.
    assert refused(lambda: reset(world, "c")) == "reset-has-quorum"
    assert refused(lambda: reset(world, "b", "c")) == "reset-not-dead"
    die(world, "b")
    with raises(Refused, "reset-silent") as silent:
        reset(world, "b")
    assert silent.value.remedy().endswith("`keel mesh etcd reset --dead b --dead c`")
    assert refused(lambda: reset(world, "b", "x")) == "member-unknown"
    world.open_window("a", "c")
    assert refused(lambda: reset(world, "b", "c")) == "window-open"


@pytest.mark.parametrize("dead", ["c", "bc"])
def test_a_member_that_is_catching_up_is_not_taken_for_dead(world, dead):
    die(world, "c")
    world.etcd.shut.add("b")
    catch_up.mark_behind(world.net.nodes["b"].host)
    with raises(Refused, "reset-silent") as behind:
        reset(world, *dead)
    assert behind.value.remedy().startswith("run `keel mesh sync` on b")


def test_a_member_with_an_older_log_is_refused(tmp_path):
    world = two_left(tmp_path)
    assert refused(lambda: reset(world, "c", "d")) == "reset-not-newest"


def test_a_reset_is_refused_while_the_log_of_a_survivor_cannot_be_read(tmp_path):
    world = two_left(tmp_path)
    node = world.net.nodes["a"]
    node.proc.answers["cp",] = Completed(returncode=1, stdout=b"", stderr=b"cp: no space left")
    assert refused(lambda: reset(world, "c", "d", at="b")) == "reset-unread"
    assert refused(lambda: reset(world, "a", "c", "d", at="b")) == "reset-not-dead"
    node.files.remove(node.paths.etcd_data)
    assert reset(world, "c", "d", at="b") == RESET_DONE


def waits_for_a_member(world, name):
    """Whether etcd was started again, and its guard only waits for another member's reply."""
    rules = [error.rule for node, error in world.refused if node == name]
    world.refused.clear()
    return rules[-1:] == ["start-alone"] and world.host(name).units.state(UNIT).active != "inactive"


@pytest.mark.simulated_hours
def test_without_the_signer_the_data_can_only_be_saved_as_a_snapshot(world):
    die(world, *"ac")
    assert refused(lambda: reset(world, "a", "c", at="b")) == "reset-no-signer"
    node, held = world.net.nodes["b"], cluster(world, "b").data
    assert node.units.unit(UNIT).active
    plan = typed(world, "b", "mesh etcd reset --only-snapshot --dry-run")[1]
    assert plan.splitlines()[1:] == [
        "  - stop etcd on this node",
        "  - save this member's data as a snapshot",
    ]
    saved = cli_reset.reset.run(node.host, only_snapshot=True, dry_run=False)
    with node.host.open_snapshot(Path(saved.text), Path(saved.text), Selection()) as keys:
        assert len(keys) == len(held) == 1
    assert waits_for_a_member(world, "b")
    newest = snapshots.stored(node.host)[0]
    assert str(snapshots.path(node.host, newest.taken)) == saved.text
    world.boot("a")
    world.timers(*"ab", seconds=5.0)
    assert node.units.unit(UNIT).active


def test_no_temporary_etcd_starts_without_the_revocation_list(world):
    die(world, *"ac")
    host = world.host("b")
    host.paths.etcd_crl.unlink()
    with pytest.raises(StateCorrupt, match=r"crl\.der: the file is missing"):
        reset_flow.save_only(host)
    world.tend("b")  # as the hint says
    assert reset_flow.save_only(host)[1].keys == 1


@pytest.mark.simulated_hours
def test_the_snapshot_of_a_learner_has_no_key_count(world):
    world.etcd.catch_up_seconds = 1e9
    world.join("d", world.invite("a"))
    world.timers(*"abcd", seconds=5.0)
    world.etcd.write_logs()
    die(world, *"abc")
    saved = cli_reset.reset.run(world.host("d"), only_snapshot=True, dry_run=False)
    note = snapshots.load_note(world.host("d"), snapshots.stored(world.host("d"))[0].taken)
    assert (Path(saved.text).exists(), note.keys) == (True, None)


@pytest.mark.parametrize(("lacks", "rule"), [(0, None), (1, "reset-not-newest")])
@pytest.mark.simulated_hours
def test_a_learners_last_write_counts_although_its_log_does_not_commit_it(world, lacks, rule):
    world.etcd.catch_up_seconds = 1e9
    world.join("d", world.invite("a"))
    world.timers(*"abcd", seconds=5.0)
    world.etcd.write_logs(a=lacks)
    die(world, *"bc")
    refusal = reset_flow.survey(world.host("a"), world.loaded("a"), ["b", "c"]).refusal
    assert (refusal and refusal.rule) == rule


def test_only_snapshot_is_refused_with_a_leader_or_with_dead_members(world):
    assert (
        refused(lambda: cli_reset.reset.run(world.host("a"), only_snapshot=True, dry_run=False))
        == "reset-has-leader"
    )
    with pytest.raises(UsageError):
        cli_reset.reset.run(world.host("a"), dead=["b"], only_snapshot=True, dry_run=False)


def test_a_failed_reset_leaves_the_member_unchanged(world):
    die(world, *"bc")
    node = world.net.nodes["a"]
    before = files.load_cluster(node.host)
    node.machine.free = 1 << 20
    assert refused(lambda: reset(world, "b", "c")) == "reset-no-room"
    node.machine.free = 1 << 40
    restore = node.proc.answers.pop(("etcdutl", "snapshot", "restore"))
    node.proc.answers["etcdutl", "snapshot", "restore"] = Completed(
        returncode=1, stdout=b"", stderr=b"Error: no space left on device"
    )
    had = len(snapshots.stored(node.host))
    for _ in range(3):
        with pytest.raises(DiskTrouble):
            reset(world, "b", "c")
        assert len(snapshots.stored(node.host)) == had + 1  # The same data is saved only once.
    node.proc.answers["etcdutl", "snapshot", "restore"] = restore
    assert files.load_cluster(node.host) == before
    assert waits_for_a_member(world, "a")
    assert reset(world, "b", "c") == RESET_DONE


def test_a_log_with_a_damaged_record_is_an_error(world):
    die(world, *"bc")
    change = message([(1, 1), (2, 1), (3, 2), (4, b"\xff")])
    log = file_of([(ENTRY, change)])[0]
    (world.net.nodes["a"].paths.etcd_log / "1.wal").write_bytes(log)
    with pytest.raises(StateCorrupt, match="write-ahead log has a damaged record"):
        reset(world, "b", "c")


def test_a_member_without_data_or_without_a_record_is_refused(world):
    die(world, *"bc")
    node = world.net.nodes["a"]
    node.files.remove(node.paths.etcd_data)
    assert refused(lambda: reset(world, "b", "c")) == "reset-no-data"
    node.files.remove(node.paths.etcd_record)
    assert refused(lambda: reset(world, "b", "c")) == "reset-no-cluster"


def test_missing_keys_in_the_new_cluster_are_reported(world):
    die(world, *"bc")
    node = world.net.nodes["a"]
    begun = []

    def loses(text):
        if text == f"start {UNIT}" and node.paths.etcd_reset.exists() and not begun:
            begun.append(text)
            world.etcd.clusters[-1].data.clear()
        return False

    node.effects.crash_on = loses
    assert refused(lambda: reset(world, "b", "c")) == "reset-keys-missing"


def test_a_reset_waits_until_user_authentication_is_disabled(world):
    die(world, *"bc")
    world.etcd.users = True
    with pytest.raises(DeadlinePassed, match="auth disable"):
        reset(world, "b", "c")
    rest = cli_reset.reset.run(world.host("a"), dead=("b", "c"), dry_run=True)
    assert isinstance(rest.document, dict)
    assert [one["action"] for one in rest.document["steps"]] == ["set-data-aside", "start-etcd"]
    world.etcd.users = False
    assert reset(world, "b", "c") == (
        "Reset the cluster. etcd is serving again, and this node is its only member."
    )


@pytest.mark.simulated_hours
def test_a_restored_signer_learns_of_the_reset(tmp_path):
    world = two_left(tmp_path)
    host = world.host("a")
    before = files.load_bootstrap_log(host)
    reset(world, "c", "d", at="b")
    now = files.load_bootstrap_log(host)
    host.save(host.paths.bootstrap_log, before)
    for name in "cd":
        world.boot(name)
    world.timers(*"abcd", seconds=10.0, rounds=6)
    assert files.load_bootstrap_log(host).formed == now.formed != before.formed
    assert len(cluster(world, "b").voters()) > 1


def test_a_survivor_without_a_certificate_gets_no_record(tmp_path):
    world = two_left(tmp_path)
    host = world.host("a")
    host.files.remove(host.paths.ledger)
    with raises(PeerError, "reset-not-granted"):
        reset(world, "c", "d", at="b")


@pytest.mark.parametrize(
    "point",
    [
        f"disk rename var/lib/keel-etcd/data -> {ASIDE}",
        "disk rename var/lib/keel-etcd/next -> var/lib/keel-etcd/data",
        "disk rename var/lib/keel/etcd/.record.keel-tmp -> var/lib/keel/etcd/record",
        f"start {UNIT}",
    ],
)
def test_the_timer_completes_a_reset_that_the_signer_has_signed(world, point):
    die(world, *"bc")
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith(point) and node.paths.etcd_reset.exists()
    assert node.dies(lambda: reset(world, "b", "c"))
    node.new_life()
    world.timers("a", seconds=10.0, rounds=4)
    assert (voters(world), cluster(world).data) == ("a", {b"early": b"kept"})
    assert node.host.load(Reset, node.host.paths.etcd_reset) is None


def test_a_reset_completes_after_its_first_revision_was_compacted(world):
    die(world, *"bc")
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text == f"start {UNIT}" and node.paths.etcd_reset.exists()
    assert node.dies(lambda: reset(world, "b", "c"))
    node.new_life()
    reset_flow.resume(State(node.host, world.loaded("a")))
    local_etcd.reconcile(node.host, world.loaded("a"))
    assert node.host.load(Reset, node.host.paths.etcd_reset) is not None
    cluster(world).compacted = 1 << 62
    world.timers("a", seconds=10.0, rounds=3)
    assert node.host.load(Reset, node.host.paths.etcd_reset) is None


def test_the_signer_checks_for_a_leader_and_signs_the_same_cluster_twice(world):
    host, node = world.host("a"), world.loaded("a")
    me, formation = node.view.by_key(node.key), FormationId("0123456789abcdef")
    assert me is not None
    assert refused(lambda: reset_record.grant(host, node, me, formation)) == "reset-has-leader"
    die(world, *"bc")
    first, again = (
        save_received.parse_record(reset_record.grant(host, node, me, formation)) for _ in range(2)
    )
    assert (again.cluster_id, again.members) == (first.cluster_id, first.members)
    assert again.epoch > first.epoch
    told = [one for one in world.loaded("a").roster.entries.values() if one.kind == RESET_RECORD]
    assert len(told) == 1


def test_a_reset_record_without_the_signature_of_the_root_is_ignored(world):
    host, node = world.host("b"), world.loaded("b")
    body = ResetRecord(
        mesh=node.mesh, ed25519=node.key, formation=FormationId("0" * 16), epoch=1 << 40
    )
    envelope = dsse.seal(RESET_RECORD, body, node.identity.signing)
    forged = dsse.with_signature(envelope, dsse.root_key_id(Fingerprint("0" * 64)), bytes(64))
    with store.locked(host):
        store.merge_into(host, node, (dsse.encode(forged),))
    assert reset_record.follow(State(host, world.loaded("b"))).result is Result.NOTHING
    assert files.load_cluster(host).stage is Stage.FORMED


def test_a_member_with_a_leader_refuses_to_read_its_log(world):
    host, node = world.host("a"), world.loaded("a")
    other = next(one for one in node.view.members if one.display == "b")
    with raises(PeerError, "reset-has-leader"):
        rpc.call(host, node, other, LOG, Ask(), LogAnswer)


def test_a_cluster_that_is_newer_than_the_last_reset_is_kept(world):
    """The record of the reset that created the newer cluster has not arrived yet."""
    die(world, *"bc")
    reset(world, "b", "c")
    host = world.host("a")
    newer = replace(files.load_cluster(host), formation=FormationId("1" * 16), epoch=1 << 20)
    host.save(host.paths.etcd_cluster, newer)
    assert reset_record.follow(State(host, world.loaded("a"))).result is Result.NOTHING
    assert files.load_cluster(host) == newer


@pytest.mark.simulated_hours
def test_an_interrupted_reset_is_abandoned_after_a_reset_on_another_member(tmp_path):
    world = two_left(tmp_path)
    node = world.net.nodes["b"]
    node.effects.crash_on = lambda text: text == f"start {UNIT}" and node.paths.etcd_reset.exists()
    assert node.dies(lambda: reset(world, "c", "d", at="b"))
    node.power_off()
    world.net.clock.sleep(20)
    reset(world, "b", "c", "d")
    node.effects.crash_on = lambda _: False
    world.boot("b")
    for _ in range(12):
        assert {one.cluster.id for one in led(world)} == {cluster(world).id}
        world.timers(*"ab", seconds=10.0)
    assert len(cluster(world).voters()) == 2
    assert node.host.load(Reset, node.host.paths.etcd_reset) is None


def test_only_the_first_of_two_concurrent_resets_succeeds(tmp_path):
    """The command runs on a while b has the signer's record, but has not started etcd yet."""
    world = two_left(tmp_path)
    node, rules = world.net.nodes["b"], []

    def meanwhile(text):
        if text == f"start {UNIT}" and node.paths.etcd_reset.exists() and not rules:
            rules.append("")
            rules[0] = refused(lambda: reset(world, "c", "d"))
        return False

    node.effects.crash_on = meanwhile
    assert reset(world, "c", "d", at="b") == RESET_DONE
    assert rules == ["reset-begun"]
    assert len({one.cluster.id for one in led(world)}) == 1
