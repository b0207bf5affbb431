"""The start guard on a fake node: what it reads, queries and writes, also when it is killed."""

import json
from dataclasses import dataclass
from functools import partial
from typing import cast

import pytest

from keel.formats import codec
from keel.mesh.etcd.local.start_guard import (
    guard,
    is_awaited,
    restart_due,
    served_before,
    was_guarded,
)
from keel.mesh.etcd_ids import client_url, peer_url
from keel.mesh.etcdstate import Lived, RecordState, Stage
from keel.places.unit_names import ETCD_UNIT
from keel.ports import UnitRuns
from keel.ports.etcd import EtcdApi, EtcdMember
from keel.results.errors import EtcdError, Refused, StateCorrupt
from keel.values.record_types import replace
from tests.etcd.local.plan_kit import LED
from tests.etcd.local.start_guard_kit import (
    ENV,
    Answers,
    at_its_address,
    install,
    marker_of,
    with_data,
)
from tests.etcdstate import make
from tests.etcdstate.make import F1, F2
from tests.fakes.effects import crash_points
from tests.fakes.net import FakeNet
from tests.raises import raises


@pytest.fixture
def node(tmp_path):
    return at_its_address(FakeNet(tmp_path).node("c"))


def run(node, peers=None):
    return guard(node.host, peers or Answers(), invocation="abc")


def rule_of(node, peers=None):
    with pytest.raises(Refused) as caught:
        run(node, peers)
    return caught.value.rule


@pytest.mark.parametrize(
    ("stage", "environment", "rule"),
    [
        (Stage.FORMED, {"ETCD_FORCE_NEW_CLUSTER": "true"}, "start-settings-foreign"),
        (Stage.IDLE, {}, "start-no-cluster"),
    ],
    ids=["a foreign setting", "no cluster"],
)
def test_a_certain_refusal_does_not_wait_for_the_address(tmp_path, stage, environment, rule):
    node = install(FakeNet(tmp_path).node("c"), cluster=make.cluster(stage))
    before = node.clock.monotonic()
    with raises(Refused, rule):
        guard(node.host, Answers(), invocation="abc", environment=environment)
    assert node.clock.monotonic() == before


def test_a_unit_that_starts_another_program_is_refused(node):
    install(node, cluster=make.cluster(Stage.FORMED))
    with_data(node)
    node.units.unit(ETCD_UNIT).runs = UnitRuns(start="{ path=/opt/etcd ; argv[]=/opt/etcd ; }")
    with raises(Refused, "start-settings-foreign") as caught:
        run(node)
    assert "would run etcd with the program /opt/etcd instead of" in str(caught.value)
    assert not node.paths.etcd_loaded.exists()


def test_running_the_guard_manually_keeps_the_record_of_the_running_etcd(node):
    install(node, cluster=make.cluster(Stage.FORMED))
    with_data(node)
    run(node)
    told = node.paths.etcd_loaded.read_bytes()
    node.units.start(ETCD_UNIT)
    guard(node.host, Answers(), invocation="")
    assert node.paths.etcd_loaded.read_bytes() == told


def test_an_etcd_counts_as_guarded_only_by_the_guard_of_its_own_invocation(node):
    install(node)
    assert was_guarded(node.host, node.units.state(ETCD_UNIT))  # etcd is not running
    node.units.on_start[ETCD_UNIT] = lambda: bool(run_for(node))
    node.units.start(ETCD_UNIT)
    assert was_guarded(node.host, node.units.state(ETCD_UNIT))
    del node.units.on_start[ETCD_UNIT]
    node.units.restart(ETCD_UNIT)
    assert not was_guarded(node.host, node.units.state(ETCD_UNIT))
    node.paths.etcd_loaded.unlink()
    assert not was_guarded(node.host, node.units.state(ETCD_UNIT))


def test_an_etcd_that_restarted_during_the_check_is_left_to_the_next_check(node):
    install(node)
    node.units.on_start[ETCD_UNIT] = lambda: bool(run_for(node))
    node.units.start(ETCD_UNIT)
    before = node.units.state(ETCD_UNIT)
    node.units.restart(ETCD_UNIT)
    assert was_guarded(node.host, before)


def run_for(node):
    life = node.units.state(ETCD_UNIT).invocation_id
    return guard(node.host, Answers(), invocation=life)


def test_a_bootstrap_writes_the_marker_and_records_the_loaded_settings(node):
    peers = Answers()
    allowed = run(install(node), peers)
    assert allowed.state is RecordState.NEW
    assert marker_of(node) == {"attempt": 1, "formation": F1}
    assert peers.asked == [(make.address("a"), make.address("b"))]
    loaded = json.loads(node.paths.etcd_loaded.read_bytes())
    assert len(loaded.pop("settings")) == 64
    assert loaded == {"invocation": "abc", "election_ms": 5000, "ipv4_loopback": False, "at": 0.0}


def test_a_restart_is_due_when_the_settings_differ_from_the_loaded_ones(node):
    run(install(node))
    assert not restart_due(node.host)  # etcd is not running
    node.units.start(ETCD_UNIT)
    assert not restart_due(node.host)
    env = node.paths.etcd_config / "etcd.env"
    born = env.read_bytes()
    env.write_bytes(born.replace(b'"new"', b'"existing"').replace(b"=new", b"=existing"))
    assert not restart_due(node.host)  # Only the first start reads that setting.
    env.write_bytes(born + b"ETCD_QUOTA_BACKEND_BYTES=1\n")
    assert restart_due(node.host)
    env.write_bytes(born)
    node.paths.etcd_condition.parent.mkdir(parents=True)
    node.paths.etcd_condition.write_text("# an upgrade changed it\n")
    assert restart_due(node.host)


def test_a_bootstrap_becomes_a_join_if_a_leader_already_expects_this_member(node):
    node.etcd_at = lambda _: cast(EtcdApi, Listed(OURS, listed("abc", started="ab")))
    peers = Answers(led=(make.address("a"),))
    assert run(install(node), peers).state is RecordState.EXISTING
    assert marker_of(node) == {"attempt": 1, "formation": F1}
    env = (node.paths.etcd_config / "etcd.env").read_bytes()
    assert b"ETCD_INITIAL_CLUSTER_STATE=existing" in env


@pytest.mark.parametrize("lost", ["the data", "the marker as well", "what this boot knows as well"])
def test_a_learner_that_served_and_has_no_data_never_starts(node, lost):
    """Before the learner's first start, the guard does not ask whether it has served."""
    node.etcd_at = lambda _: cast(EtcdApi, Listed(OURS, listed("abcd", started="abcd")))
    record = make.record(epoch=2, state=RecordState.EXISTING, names="abcd")
    peers = Answers(led=(make.address("a"),))
    run(install(node, record=record), peers)
    if lost != "the data":
        node.paths.etcd_marker.unlink()
    if lost == "what this boot knows as well":
        node.paths.etcd_loaded.unlink()
        run(node, peers)  # etcd panics once
    assert rule_of(node, peers) == "start-data-missing"


def test_a_start_with_existing_data_compares_the_disk_counter(node):
    with_data(install(node))
    node.paths.disk_counter.write_bytes(codec.dumps(Lived(counter=3)))
    peers = Answers(lived=3)
    assert run(node, peers).marker is None
    assert peers.asked == ["lived"]
    assert rule_of(node, Answers(lived=4)) == "start-restored"


def test_a_record_of_another_formation_counts_as_missing(node):
    other = make.record(make.formation(name=F2), epoch=2)
    assert rule_of(install(node, record=other)) == "start-no-record"


@pytest.mark.parametrize("lost", ["etcd_trust", "etcd_crl"])
def test_without_roots_or_a_crl_nothing_starts(node, lost):
    assert rule_of(node) == "start-not-laid"
    getattr(install(node).paths, lost).unlink()
    assert rule_of(node) == "start-no-trust"
    (node.paths.etcd_config / "etcd.env").write_bytes(b"ETCD_NAME=x\n")
    assert rule_of(node) == "start-not-laid"


def test_the_guard_reinstalls_the_files_that_etcd_loads(node):
    """That repairs changed or lost files. The client port has no separate certificate yet."""
    (install(node).paths.etcd_config / "crl.der").write_bytes(b"x")
    run(node)
    laid = {path.name: path.read_bytes() for path in node.paths.etcd_config.iterdir()}
    assert b"ETCD_INITIAL_CLUSTER_STATE=new" in laid.pop("etcd.env")
    own = make.credential("c").reveal()
    assert laid == {
        "trust.pem": make.bundle(),
        "crl.der": make.crl(),
        "member.pem": own,
        "server.pem": own,
    }


def test_without_its_record_a_member_starts_with_what_was_installed(node):
    with_data(install(node, cluster=make.cluster(Stage.FORMED))).paths.etcd_record.unlink()
    run(node)
    assert (node.paths.etcd_config / "etcd.env").read_bytes() == ENV


@pytest.mark.parametrize("name", ["cluster.json", "record", "trust.pem"])
def test_an_empty_state_file_stops_the_start_and_is_named(node, name):
    (install(node).paths.etcd / name).write_bytes(b"")
    with pytest.raises(StateCorrupt) as caught:
        run(node)
    assert caught.value.path == node.paths.etcd / name
    assert marker_of(node) is None


def test_an_empty_disk_counter_stops_a_start_with_data_and_is_named(node):
    with_data(install(node)).paths.disk_counter.write_bytes(b"")
    with pytest.raises(StateCorrupt, match="lived"):
        run(node)


def test_an_empty_marker_stops_the_start_and_is_named(node):
    with_data(install(node)).paths.etcd_marker.write_bytes(b"")
    with pytest.raises(StateCorrupt, match=r"marker\.json"):
        run(node)


def test_the_guard_waits_one_minute_for_the_mesh_address(tmp_path):
    node = install(FakeNet(tmp_path).node("c"))
    before = node.clock.monotonic()
    assert rule_of(node) == "start-no-address"
    assert 60 <= node.clock.monotonic() - before < 61


def test_the_start_succeeds_if_the_address_appears_late(tmp_path):
    node = install(FakeNet(tmp_path).node("c"))
    node.clock.world.after(30, lambda: at_its_address(node))
    assert run(node).state is RecordState.NEW


def test_a_guard_killed_at_any_point_reaches_the_same_result_when_run_again(tmp_path):
    clean = install(at_its_address(FakeNet(tmp_path / "clean").node("c")))
    run(clean)
    points = list(crash_points(clean.effects))
    assert len(points) > 5
    for point in points:
        node = install(at_its_address(FakeNet(tmp_path / str(point.number)).node("c")))
        node.effects.crash_at = point.number
        assert node.dies(partial(run, node))
        assert node.effects.crashed_before == point.text
        node.new_life()
        assert run(node).state is RecordState.NEW
        assert marker_of(node) == {"attempt": 1, "formation": F1}
        assert node.paths.etcd_loaded.read_bytes() == clean.paths.etcd_loaded.read_bytes()


@dataclass
class Listed:
    """The part of an etcd client that the start guard uses."""

    cluster_id: int = 0
    lists: tuple[EtcdMember, ...] = ()
    broken: bool = False
    seconds: float = 0

    def look(self, *, timeout_seconds=20.0):
        if self.broken or self.seconds > timeout_seconds:
            raise EtcdError(14, "no answer")
        return replace(LED, cluster_id=self.cluster_id, members=self.lists)

    status = look


def listed(names, *, started=""):
    return tuple(
        EtcdMember(
            id=ord(name),
            name=f"keel-{name}" if name in started else "",
            peer_urls=(peer_url(make.address(name)),),
            client_urls=(client_url(make.address(name)),) if name in started else (),
            learner=False,
        )
        for name in names
    )


OURS = make.formation().cluster_id
BROKEN = Listed(broken=True)
NEVER, ONCE = (Listed(OURS, listed("abc", started=names)) for names in ("ab", "abc"))
SAID = {
    "never started": ([NEVER], True, False),
    "never started, on a slow machine": ([Listed(OURS, NEVER.lists, seconds=12)], True, False),
    "started once": ([ONCE], False, True),
    "removed": ([Listed(OURS, listed("ab", started="ab"))], False, False),
    "another member more": ([Listed(OURS, listed("abcd", started="ab"))], False, False),
    "another cluster": ([Listed(7, ONCE.lists)], False, False),
    "the second answers": ([BROKEN, NEVER], True, False),
    "the second answers, started once": ([BROKEN, ONCE], False, True),
    "nobody answers": ([BROKEN, BROKEN], False, False),
}


@pytest.mark.parametrize("case", SAID)
def test_the_member_list_shows_whether_a_member_without_data_is_expected_or_has_served(case):
    etcds, waits_for_it, has_served = SAID[case]
    by_address = {make.address(name): etcd for name, etcd in zip("ab", etcds, strict=False)}

    def at(address):
        return cast(EtcdApi, by_address.get(address, BROKEN))

    me = make.address("c")
    assert is_awaited(at, tuple(by_address), make.record(), me) is waits_for_it
    assert served_before(at, make.record(), me) is has_served
