"""b and c have gone back in time and elected a leader, while a had newer writes."""

from functools import partial
from pathlib import Path

import pytest

from keel.mesh.etcd.backup import held_data, snapshots
from keel.mesh.etcd.cluster import divergence
from keel.mesh.etcd.local import database_link, leader_watch, work
from keel.mesh.etcd_errors import GrpcCode
from keel.places.unit_names import ETCD_UNIT, TEND_UNIT
from keel.ports.snapshots import Selection
from keel.results.errors import DeadlinePassed, EtcdError, Exit
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.fakes.etcd import FakeGateway
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.cluster.divergence_kit import (
    LOST,
    Deceived,
    cut_off,
    forked,
    overtake,
    overwrite,
    saved,
    stopped_as_diverged,
    write_log,
)
from tests.flow.etcd.cluster.member_replacement_kit import whole_again
from tests.flow.growing import the_cluster, three_voters
from tests.flow.held import codes, warned

pytestmark = pytest.mark.simulated_hours

healthy = given(three_voters)


@pytest.fixture
def world(tmp_path):
    return forked(tmp_path)


def saved_keys(world):
    file = saved(world)
    with world.host("a").open_snapshot(file, file, Selection()) as keys:
        return {one.key: one.value for one in keys}


def expect_stopped_and_saved(world):
    assert sorted(world.etcd.processes) == ["b", "c"]
    assert saved_keys(world).items() >= LOST.items()
    assert codes(world, "a") == ["etcd-diverged"]


def leftovers(world):
    """The copies that take space. A link to the present database takes none."""
    paths = world.host("a").paths
    old = (link for link in links(world) if link.stat().st_nlink == 1)
    return [path.name for path in (*paths.snapshots.glob("held*"), *old)]


def links(world, name="a"):
    return list(world.host(name).paths.etcd_data.parent.glob(f"{database_link.PREFIX}*"))


def next_commands(world):
    (warning,) = warned(world, "a")
    return [step["command"] for step in warning["next"]]


class Compacted(FakeGateway):
    """b and c have compacted their history, so their hashes cannot be compared with older ones."""

    def data_hash(self, **options):
        revision, _, value = super().data_hash(**options)
        return revision, revision, value


def compact(world):
    node = world.net.nodes["a"]
    own = node.etcd_at
    node.etcd_at = lambda at: own(at) if at == LOCALHOST else Compacted(world.etcd, node, at)


def time_out(*_):
    raise DeadlinePassed("keel", "etcdutl to exit")


def test_the_hints_lead_to_one_cluster_with_the_keys_of_both_sides(tmp_path):
    world = stopped_as_diverged(tmp_path)
    expect_stopped_and_saved(world)
    world.host("b").etcd_at(LOCALHOST).put(b"later", b"new")
    assert next_commands(world) == ["keel mesh etcd recover"]
    assert typed(world, "a", "mesh etcd recover")[0] == Exit.DONE
    whole_again(world, "a")
    restore, move = next_commands(world)
    assert typed(world, "a", restore.removeprefix("keel "))[0] == Exit.DONE
    assert the_cluster(world).data == {**LOST, b"early": b"kept", b"later": b"new"}
    Path(move.split()[1]).rename(tmp_path / "kept.db")
    assert codes(world, "a") == []
    assert leftovers(world) == []


def test_the_copy_is_from_before_the_leader_could_change_the_data(world):
    world.tend("a")
    overtake(world)
    world.net.heal()
    world.etcd.processes["a"].cluster.data[b"lost/2"] = b"overwritten"
    world.tend("a")
    expect_stopped_and_saved(world)


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_member_that_has_never_missed_its_leader_is_compared_once_it_stalls(world, is_overtaken):
    if is_overtaken:
        overtake(world)
    world.net.heal()
    world.net.clock.sleep(work.RECENT_SECONDS)
    world.tend("a")
    expect_stopped_and_saved(world)


def test_conflicting_logs_count_although_no_key_differs(tmp_path):
    world = forked(tmp_path, lost={})
    overtake(world)
    world.net.heal()
    world.net.clock.sleep(work.RECENT_SECONDS)
    world.tend("a")
    assert next_commands(world) == ["keel mesh etcd recover"]


def test_a_member_whose_start_never_ends_is_compared_by_its_log(world):
    overtake(world)
    world.net.heal()
    units = world.net.nodes["a"].units
    units.restart(ETCD_UNIT)
    units.unit(ETCD_UNIT).restarts = 3
    world.tend("a")
    expect_stopped_and_saved(world)


@pytest.mark.parametrize("away", ["cut off", "switched off"])
def test_data_that_the_leader_has_replaced_is_saved_and_the_member_keeps_serving(world, away):
    if away == "cut off":
        world.tend("a")
    overtake(world)
    world.net.heal()
    if away == "switched off":
        world.net.nodes["a"].units.restart(ETCD_UNIT)
    overwrite(world)
    world.net.nodes["a"].etcd_at = partial(Compacted, world.etcd, world.net.nodes["a"])
    world.tend("a")
    assert "a" in world.etcd.processes
    assert saved_keys(world).items() >= LOST.items()
    assert next_commands(world)[0].endswith("--only-missing")
    assert leftovers(world) == []


def test_without_a_majority_the_difference_is_reported_and_nothing_is_stopped(world):
    world.tend("a")
    world.net.heal()
    node = world.net.nodes["a"]
    own, nowhere = node.etcd_at, world.loaded("a").address + 1
    node.etcd_at = lambda at: own(nowhere if at == world.loaded("c").address else at)
    world.net.lose("request", source="a", target="c", count=1000)
    assert "differs from that on b," in world.tend_step("a", "comparison").text
    assert "a" in world.etcd.processes
    assert "held.db" in leftovers(world)
    node.etcd_at = own
    world.net.losses.clear()
    world.tend("a")
    expect_stopped_and_saved(world)


def test_silent_voters_neither_stop_the_member_nor_release_its_copy(world):
    world.tend("a")
    world.net.heal()
    cut_off(world, "c")
    world.tend("a")
    assert "a" in world.etcd.processes
    assert (saved(world), sorted(leftovers(world))) == (None, ["held.db", "held.json"])


def test_the_keys_can_be_restored_although_no_snapshot_has_room(world):
    world.net.nodes["a"].machine.free = 100 << 20
    world.tend("a")
    world.net.heal()
    world.tend("a")
    assert saved(world).parent == world.host("a").paths.etcd_data.parent
    assert saved_keys(world).items() >= LOST.items()
    world.net.nodes["a"].machine.free = 1 << 40
    typed(world, "a", "mesh etcd recover")
    whole_again(world, "a")
    (warning,) = (one for one in warned(world, "a") if one["code"] == "etcd-diverged")
    assert f"{saved(world).name} --only-missing --without-checksum" in str(warning)


def test_a_replaced_database_is_kept_until_its_copy_has_room(world):
    overtake(world)
    world.net.heal()
    node = world.net.nodes["a"]
    node.units.restart(ETCD_UNIT)
    overwrite(world)
    node.etcd_at = partial(Compacted, world.etcd, node)
    free, node.machine.free = node.machine.free, 100 << 20
    assert "MB of disk space" in world.tend_step("a", "comparison").text
    assert saved(world) is None
    node.machine.free = free
    world.tend("a")
    assert saved_keys(world).items() >= LOST.items()


def away_and_back(world):
    world.etcd.lead("b")
    cut_off(world, "a")
    world.tend("a")
    assert "held.db" in leftovers(world)
    overtake(world)
    world.net.heal()


def test_an_ordinary_outage_leaves_nothing_behind(healthy):
    before = snapshots.stored(healthy.host("a"))
    away_and_back(healthy)
    healthy.tend("a")
    assert (codes(healthy, "a"), leftovers(healthy)) == ([], [])
    assert snapshots.stored(healthy.host("a")) == before


def test_a_member_that_left_a_compacted_idle_cluster_has_not_diverged(healthy):
    idle = healthy.host("a").etcd_at(LOCALHOST).data_hash()[0]

    class CompactedWhileIdle(FakeGateway):
        """At a compaction's revision, etcd 3.5.16 returns the hash from before that compaction."""

        def data_hash(self, **options):
            revision, _, value = super().data_hash(**options)
            is_stored = options.get("revision") == idle
            return (revision, -1, value + 2) if is_stored else (revision, idle, value)

    node = healthy.net.nodes["a"]
    node.etcd_at = partial(CompactedWhileIdle, healthy.etcd, node)
    away_and_back(healthy)
    healthy.etcd.write_logs()
    healthy.tend("a")
    assert (codes(healthy, "a"), leftovers(healthy)) == ([], [])


def test_voters_that_lag_without_a_leader_prove_nothing(healthy):
    class Lagging(FakeGateway):
        def look(self, **options):
            return self.status(**options)

        def status(self, **options):
            return replace(super().status(**options), raft_index=1)

        def data_hash(self, **options):
            return 1, 0, 7

    away_and_back(healthy)
    node = healthy.net.nodes["a"]
    node.etcd_at = lambda at: (FakeGateway if at == LOCALHOST else Lagging)(healthy.etcd, node, at)
    healthy.tend("a")
    assert "a" in healthy.etcd.processes
    assert "held.db" in leftovers(healthy)


@pytest.mark.parametrize("fails_once", [False, True])
def test_a_copy_that_cannot_be_compared_becomes_an_ordinary_snapshot(
    healthy, monkeypatch, fails_once
):
    before = snapshots.stored(healthy.host("a"))
    healthy.etcd.write_logs()
    commit = the_cluster(healthy).index
    write_log(healthy, "a", {1: 2}, commit)
    away_and_back(healthy)
    for name in "bc":  # Their logs begin after the end of a's log.
        write_log(healthy, name, {1: 2}, 1, copy_at=commit + 10)
    compact(healthy)
    if fails_once:
        with monkeypatch.context() as patched:
            patched.setattr(snapshots, "inspect", time_out)
            healthy.tend("a")
        assert "held.db" in leftovers(healthy)
        healthy.net.clock.sleep(divergence.REST_SECONDS)
    assert healthy.tend_step("a", "comparison").text == divergence.NOT_COMPARABLE
    assert (codes(healthy, "a"), leftovers(healthy)) == ([], [])
    assert len(snapshots.stored(healthy.host("a"))) == len(before) + 1


def test_the_part_of_an_interrupted_copy_is_deleted(healthy):
    for name in ("held.new", "held.new.part"):
        (healthy.host("a").paths.snapshots / name).write_bytes(b"half")
    healthy.tend("a")
    assert leftovers(healthy) == []


def test_the_saved_data_is_not_offered_to_the_next_mesh(healthy):
    host = healthy.host("c")
    name = held_data.DIVERGED + snapshots.path(host, host.clock.now()).name
    (host.paths.snapshots / name).write_bytes(b"data")
    assert "etcd-diverged" in codes(healthy, "c")
    assert typed(healthy, "c", "mesh leave --yes")[0] == Exit.DONE
    healthy.net.clock.sleep(60)
    assert typed(healthy, "c", "mesh create")[0] == Exit.DONE
    assert "etcd-diverged" not in codes(healthy, "c")
    assert (host.paths.snapshots / name).exists()


def test_leaving_the_mesh_names_the_link_with_the_other_data(healthy):
    healthy.etcd.write_logs()
    healthy.net.nodes["c"].units.restart(ETCD_UNIT)
    (link,) = links(healthy, "c")
    assert str(link) in str(typed(healthy, "c", "mesh leave --yes")[1:])


def test_a_database_from_before_a_defragmentation_is_dropped_after_its_comparison(healthy):
    healthy.etcd.write_logs()
    healthy.tend("a")
    paths = healthy.host("a").paths
    before = snapshots.stored(healthy.host("a"))
    paths.etcd_database.unlink()
    healthy.etcd.write_logs()
    assert leftovers(healthy)
    healthy.tend("a")
    (link,) = links(healthy)
    assert link.samefile(paths.etcd_database)
    paths.etcd_database.unlink()
    healthy.etcd.write_logs()
    healthy.tend("a")
    assert leftovers(healthy) == []
    assert (codes(healthy, "a"), snapshots.stored(healthy.host("a"))) == ([], before)


def test_the_data_is_saved_although_the_member_has_neither_started_nor_missed_its_leader(world):
    database_link.create(world.host("a"))  # as each earlier tend has done
    overtake(world)
    world.net.heal()
    overwrite(world)
    world.tend("a")
    assert saved_keys(world).items() >= LOST.items()


def test_the_channel_starts_one_tend_after_the_loss_of_the_leader_and_one_after_its_return(healthy):
    tends = []
    healthy.net.nodes["a"].units.on_start[TEND_UNIT] = lambda: tends.append(1)
    watch = leader_watch.LeaderWatch(healthy.host("a"))

    def run_for(seconds):
        for _ in range(seconds):
            healthy.net.clock.sleep(1)
            watch.check()
        return len(tends)

    assert run_for(9) == 0
    cut_off(healthy, "a")
    assert run_for(3) == 0
    healthy.net.heal()  # An election takes that long.
    assert run_for(20) == 0
    cut_off(healthy, "a")
    assert (run_for(15), run_for(60)) == (1, 1)
    healthy.net.heal()
    assert (run_for(1), run_for(60)) == (2, 2)


@pytest.mark.parametrize("evidence", ["revision", "term", "value"])
def test_a_member_that_was_switched_off_is_saved_before_its_etcd_starts(healthy, evidence):
    cluster = the_cluster(healthy)
    healthy.etcd.lead("b")
    cluster.data |= LOST
    cluster.term += 1
    healthy.etcd.write_logs()
    healthy.net.nodes["a"].power_off()
    if evidence == "value":
        cluster.data[max(LOST)] = b"written by the others"
    elif evidence == "term":
        cluster.term -= 1
    else:
        cluster.index -= 1
    healthy.boot("a")
    assert "a" not in healthy.etcd.processes
    assert healthy.refused[-1][1].rule == "start-diverged"
    healthy.tend("a")
    assert "a" not in healthy.etcd.processes
    assert saved(healthy)
    assert codes(healthy, "a") == ["etcd-diverged"]


def return_after_a_compaction(world, *, unapplied):
    """a has lost its power while its database lacked the last entries of its log."""
    cluster, node = the_cluster(world), world.net.nodes["a"]
    world.etcd.lead("b")
    world.host("b").etcd_at(LOCALHOST).put(b"later", b"first")
    world.etcd.write_logs()
    write_log(world, "a", {1: cluster.term}, cluster.index + unapplied)
    node.power_off()
    overtake(world)
    world.boot("a")
    assert "a" in world.etcd.processes


@pytest.mark.parametrize("unapplied", [0, 1])
def test_the_end_of_the_log_is_saved_if_the_voters_have_compacted(healthy, unapplied):
    healthy.net.nodes["a"].units.on_start[TEND_UNIT] = lambda: None
    return_after_a_compaction(healthy, unapplied=unapplied)
    assert ("held.db" in leftovers(healthy)) == bool(unapplied)
    healthy.tend("a")
    assert (leftovers(healthy), codes(healthy, "a")) == ([], [])


def test_etcd_starts_although_the_end_of_the_log_has_no_room(healthy):
    node = healthy.net.nodes["a"]
    node.machine.free = 100 << 20
    return_after_a_compaction(healthy, unapplied=1)
    assert any("etcd starts without that copy" in line for line in node.console.said)


def test_the_logs_decide_while_no_voter_completes_a_read(world):
    class WithoutReads(Deceived):
        def members(self, **options):
            raise EtcdError(GrpcCode.DEADLINE, "context deadline exceeded")

    world.tend("a")
    node = world.net.nodes["a"]
    node.etcd_at = partial(WithoutReads, world.etcd, node)
    world.net.heal()
    world.tend("a")
    expect_stopped_and_saved(world)
