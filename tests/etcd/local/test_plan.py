"""The plan for this node's etcd, from every interrupted state."""

import itertools
from collections.abc import Callable

import pytest

from keel.mesh.etcd.local.plan import Action, MemberView, Unit, decide
from keel.mesh.etcdstate import Cluster, Marker, RecordState, Stage, mark_formed
from keel.ports.local_etcd import DataState, StrayMember
from keel.results.errors import Refused
from keel.values.record_types import replace
from tests.etcd.local.plan_kit import LED
from tests.etcdpki.make import NOW
from tests.etcdstate import make
from tests.etcdstate.make import F1, F2
from tests.raises import raises

OFF = Unit(active=False, enabled=False, ours=False)
ON = Unit(active=True, enabled=True, ours=True)
MINE = Marker(formation=F1, attempt=1)

FRESH = MemberView(
    address=make.address("c"),
    capable=True,
    confirmed=True,
    change_pending=False,
    clock_off=False,
    cluster=make.cluster(),
    record=make.record(),
    has_grant=True,
    has_leaf=False,
    spec_enabled=False,
    stray=StrayMember.MARKED,
    data=DataState.ABSENT,
    marker=None,
    files_current=False,
    drop_in_current=False,
    unit=OFF,
    running=None,
)
STARTED = replace(
    FRESH,
    has_leaf=True,
    spec_enabled=True,
    stray=StrayMember.NONE,
    data=DataState.PRESENT,
    marker=MINE,
    files_current=True,
    drop_in_current=True,
    unit=ON,
)
ELECTED = replace(STARTED, running=LED)
FORMED = replace(ELECTED, cluster=make.cluster(Stage.FORMED))
IDLE = replace(FRESH, cluster=make.cluster(Stage.IDLE))


def actions(view):
    return [step.action for step in decide(view, NOW).steps]


def waits_for(view):
    return [one.waiting_for for one in decide(view, NOW).waiting]


def test_the_plan_leads_from_an_accepted_record_to_a_started_etcd():
    plan = decide(FRESH, NOW)
    assert [step.action for step in plan.steps] == [
        "remove-stray",
        "issue-leaf",
        "enable-spec",
        "write-drop-in",
        "lay-files",
        "start-etcd",
    ]
    assert all(step.subject and step.why for step in plan.steps)
    assert plan.waiting[0].waiting_for == f"{make.address('a')}, {make.address('b')}"


def test_a_new_member_of_a_running_cluster_waits_for_its_promotion():
    coming = replace(STARTED, record=make.record(state=RecordState.EXISTING))
    (waiting,) = decide(coming, NOW).waiting
    assert waiting.text == (
        f"the promotion to voter is waiting for {make.address('a')}, {make.address('b')}:"
        " this node must first copy the cluster's data as a learner"
    )
    for view in (STARTED, replace(coming, cluster=make.cluster(Stage.FORMED))):
        (waiting,) = decide(view, NOW).waiting
        assert waiting.what == "the startup of etcd"


@pytest.mark.parametrize(
    ("view", "expected"),
    [
        (replace(IDLE, has_grant=False), []),
        (IDLE, ["issue-leaf", "write-drop-in"]),
        (replace(IDLE, stray=StrayMember.FOREIGN), ["issue-leaf"]),
        (replace(IDLE, unit=replace(ON, ours=False)), ["issue-leaf"]),
        (replace(IDLE, has_leaf=True, drop_in_current=True), []),
        (STARTED, []),
        (replace(STARTED, running=replace(LED, leader=0)), []),
        (ELECTED, ["mark-formed"]),
        (FORMED, []),
        (replace(FORMED, files_current=False), ["lay-files"]),
        (replace(FORMED, unit=OFF, running=None), ["start-etcd"]),
        (replace(FORMED, unit=replace(ON, ours=False)), ["start-etcd"]),
        (replace(FORMED, unit=replace(ON, enabled=False)), ["start-etcd"]),
        (replace(FORMED, stray=StrayMember.FOREIGN), []),
        (replace(STARTED, unit=OFF, data=DataState.EMPTY), ["start-etcd"]),
        (replace(STARTED, unit=OFF, data=DataState.NO_LOG), ["start-etcd"]),
    ],
    ids=[
        "idle", "granted", "granted beside a stranger", "granted while another runs",
        "granted and issued", "started", "no leader yet", "a leader", "formed",
        "renewed", "stopped", "running without our drop-in", "not enabled",
        "a stray after the bootstrap",
        "killed between marker and start", "killed before the log was begun",
    ],
)  # fmt: skip
def test_the_plan_has_only_the_remaining_steps(view, expected):
    assert actions(view) == expected


@pytest.mark.parametrize(
    ("change", "whom"),
    [
        ({"has_grant": False}, "the signer"),
        (
            {"capable": False},
            "the package keel-overlay-etcd and `installation.mode: cloud_advanced`",
        ),
        ({"confirmed": False}, "the inviter"),
        ({"change_pending": True}, "a pending network change"),
        ({"clock_off": True}, "a correct clock"),
        ({"record": None}, "the signer"),
    ],
    ids=lambda value: next(iter(value)) if isinstance(value, dict) else "",
)
def test_a_delayed_start_names_what_it_waits_for(change, whom):
    view = replace(FRESH, **change)  # type: ignore[arg-type]
    assert Action.START_ETCD not in actions(view)
    assert waits_for(view) == [whom]


@pytest.mark.parametrize("view", [IDLE, FRESH], ids=["idle", "starting"])
def test_no_certificate_is_issued_while_the_clock_is_wrong(view):
    view = replace(view, clock_off=True)
    assert Action.ISSUE_LEAF not in actions(view)
    assert Action.INSTALL_FILES not in actions(view)
    assert waits_for(view) == ["a correct clock"]


@pytest.mark.parametrize(
    "change", [{}, {"clock_off": True, "has_leaf": True}, {"clock_off": True, "has_grant": False}]
)
def test_the_plan_waits_for_the_clock_only_to_issue_a_certificate(change):
    assert waits_for(replace(IDLE, **change)) == []  # type: ignore[arg-type]


def test_a_pending_network_change_does_not_affect_a_running_etcd():
    assert actions(replace(FORMED, change_pending=True)) == []
    assert waits_for(replace(FORMED, change_pending=True)) == []
    assert waits_for(replace(STARTED, change_pending=True)) == waits_for(STARTED)


def test_the_wait_for_a_quorum_names_the_known_members():
    assert waits_for(replace(STARTED, record=None)) == ["the other members"]
    assert STARTED.record is not None
    alone = replace(STARTED.record, members=(STARTED.address,))
    assert waits_for(replace(STARTED, record=alone)) == ["the other members of the mesh"]
    named = replace(STARTED, names={make.address(name): name for name in "ab"})
    assert waits_for(named) == ["a, b"]


@pytest.mark.parametrize(
    "marker",
    [Marker(formation=F2, attempt=1), Marker(formation=F1, attempt=1)],
    ids=["of a formation that was given up", "of this one's earlier attempt"],
)
def test_data_of_an_earlier_attempt_is_set_aside(marker):
    cluster = replace(make.cluster(attempt=2), given_up=(F2,))
    assert actions(replace(STARTED, cluster=cluster, marker=marker, unit=OFF))[:1] == [
        "set-data-aside"
    ]


@pytest.mark.parametrize(
    ("view", "rule"),
    [
        (replace(STARTED, marker=None), "etcd-data-foreign"),
        (replace(STARTED, marker=Marker(formation=F2, attempt=1)), "etcd-data-foreign"),
        (replace(STARTED, marker=Marker(formation=F2, attempt=2)), "etcd-data-foreign"),
        (replace(STARTED, marker=Marker(formation=F1, attempt=2)), "etcd-state-older"),
        (
            replace(FRESH, cluster=Cluster(), marker=Marker(formation=F1, attempt=1)),
            "etcd-state-older",
        ),
        (replace(FORMED, marker=Marker(formation=F1, attempt=0)), "etcd-data-foreign"),
        (replace(FORMED, data=DataState.ABSENT), "etcd-data-missing"),
        (replace(FORMED, data=DataState.EMPTY), "etcd-data-missing"),
        (replace(FORMED, data=DataState.NO_LOG), "etcd-data-missing"),
        (replace(STARTED, data=DataState.NO_LOG, marker=None), "etcd-data-foreign"),
        (replace(FRESH, stray=StrayMember.FOREIGN), "etcd-stray-foreign"),
        (replace(ELECTED, running=replace(LED, cluster_id=1)), "etcd-other-cluster"),
    ],
    ids=[
        "unmarked", "another formation's", "a later one of another formation",
        "a later attempt's", "idle, and started before",
        "formed, an earlier attempt's", "formed, no data", "formed, empty",
        "formed, no log", "unmarked, no log", "somebody's stray",
        "another cluster answers",
    ],
)  # fmt: skip
def test_a_plan_is_refused_by_its_own_rule(view, rule):
    with raises(Refused, rule) as caught:
        decide(view, NOW)
    assert caught.value.remedy()


def test_the_marker_of_an_abandoned_formation_does_not_make_the_state_look_outdated():
    cluster = replace(IDLE.cluster, given_up=(F1,))
    assert decide(replace(IDLE, cluster=cluster, marker=MINE), NOW).steps == decide(IDLE, NOW).steps


# The effect of each step on the view, as it would be on a real machine.


EFFECTS: dict[str, Callable[[MemberView], MemberView]] = {
    Action.REMOVE_STRAY: lambda view: replace(view, stray=StrayMember.NONE),
    Action.ISSUE_LEAF: lambda view: replace(view, has_leaf=True, files_current=False),
    Action.ENABLE_SPEC: lambda view: replace(view, spec_enabled=True),
    Action.WRITE_DROP_IN: lambda view: replace(view, drop_in_current=True),
    Action.INSTALL_FILES: lambda view: replace(view, files_current=True),
    Action.START_ETCD: lambda view: replace(view, unit=ON, data=DataState.PRESENT, marker=MINE),
    Action.MARK_FORMED: lambda v: replace(v, cluster=mark_formed(v.cluster), files_current=False),
}


def settled(view):
    """Apply one step at a time. The other members elect a leader as soon as this etcd runs."""
    for _ in range(20):
        steps = decide(view, NOW).steps
        if not steps and view.running is not None:
            return view
        if steps:
            view = EFFECTS[steps[0].action](view)
        if view.unit.active:
            view = replace(view, running=LED)
    raise AssertionError("it never settles")


INTERRUPTED = [
    dict(zip(("has_leaf", "spec_enabled", "drop_in_current", "files_current"), bits, strict=True))
    for bits in itertools.product((False, True), repeat=4)
]


@pytest.mark.parametrize("stray", [StrayMember.NONE, StrayMember.MARKED])
@pytest.mark.parametrize(
    "bits", INTERRUPTED, ids=lambda bits: "".join("01"[v] for v in bits.values())
)
def test_every_interrupted_start_ends_formed(bits, stray):
    end = settled(replace(FRESH, stray=stray, **bits))  # type: ignore[arg-type]
    assert end == replace(FORMED, cluster=mark_formed(FRESH.cluster))


def test_an_idle_member_never_starts_anything():
    for unit, data in itertools.product((ON, OFF), DataState):
        view = replace(IDLE, has_leaf=True, unit=unit, data=data)
        assert set(actions(view)) <= {Action.WRITE_DROP_IN}


NO_GUARD = replace(ON, foreign="no guard of keel's before it")


def test_a_unit_is_not_checked_for_overrides_before_keels_drop_in_is_written():
    off = replace(FORMED, running=None, drop_in_current=False, unit=replace(NO_GUARD, active=False))
    steps = [step.action for step in decide(off, NOW).steps]
    assert steps == [Action.WRITE_DROP_IN, Action.START_ETCD]


def test_a_serving_member_with_another_marker_is_not_sent_to_a_recovery_that_it_would_refuse():
    with raises(Refused, "etcd-data-foreign") as caught:
        decide(replace(FORMED, marker=Marker(formation=F1, attempt=0)), NOW)
    assert "unmount" in caught.value.remedy()
    assert "recover" not in caught.value.remedy()
