"""What a member's plan leaves to the operator: a mask, a changed unit, an unguarded etcd."""

from keel.mesh.etcd.local import plan
from keel.mesh.etcd.local.plan import Action, MemberView, Unit, decide
from keel.mesh.etcdstate import Marker, Stage
from keel.ports.local_etcd import DataState, StrayMember
from keel.results.outcome import Plan
from keel.values.record_types import replace
from tests.cases import cases
from tests.etcd.local.plan_kit import LED
from tests.etcdpki.make import NOW
from tests.etcdstate import make

OFF = Unit(active=False, enabled=False, ours=False)
ON = Unit(active=True, enabled=True, ours=True)
UNGUARDED = replace(ON, guarded=False)

SERVING = MemberView(
    address=make.address("c"),
    capable=True,
    confirmed=True,
    change_pending=False,
    clock_off=False,
    cluster=make.cluster(Stage.FORMED),
    record=make.record(),
    has_grant=True,
    has_leaf=True,
    spec_enabled=True,
    stray=StrayMember.NONE,
    data=DataState.PRESENT,
    marker=Marker(formation=make.F1, attempt=1),
    files_current=True,
    drop_in_current=True,
    unit=ON,
    running=LED,
)
SILENT = replace(SERVING, running=None)
STARTING = replace(SILENT, cluster=make.cluster())


def actions(view):
    return [step.action for step in decide(view, NOW).steps]


@cases(
    "view, waiting",
    {
        "etcd refuses keel": (replace(SILENT, requires_auth=True), plan.AUTH_REQUIRED),
        "masked": (replace(SILENT, unit=replace(OFF, masked=True)), plan.MASKED),
        "masked while it runs": (
            replace(SERVING, unit=replace(ON, masked=True, enabled=False)),
            plan.MASKED,
        ),
        "unguarded": (replace(SERVING, unit=UNGUARDED), plan.UNGUARDED),
        "unguarded at a bootstrap": (replace(STARTING, unit=UNGUARDED), plan.UNGUARDED),
        "unguarded with a leader at a bootstrap": (
            replace(STARTING, unit=UNGUARDED, running=LED),
            plan.UNGUARDED,
        ),
        "unguarded and silent": (replace(SILENT, unit=UNGUARDED), plan.UNGUARDED),
        "unguarded and refusing keel": (
            replace(SILENT, unit=UNGUARDED, requires_auth=True),
            plan.UNGUARDED,
        ),
        "unguarded in another cluster": (
            replace(SERVING, unit=UNGUARDED, running=replace(LED, cluster_id=1)),
            plan.UNGUARDED,
        ),
    },
)
def test_keel_changes_nothing_and_waits_for_the_operator(view, waiting):
    assert decide(view, NOW) == Plan(waiting=(waiting,))


def test_a_mask_from_before_the_first_start_is_keel_s_own():
    assert actions(replace(STARTING, unit=replace(OFF, masked=True))) == [Action.START_ETCD]


def test_a_failing_etcd_waits_for_the_operator_also_before_it_has_served():
    for view in (SILENT, STARTING):
        (waiting,) = decide(replace(view, unit=replace(OFF, failure="the reason")), NOW).waiting
        assert (waiting.waiting_for, waiting.why) == ("the operator", "the reason")


def test_an_unguarded_etcd_gets_the_drop_in_and_no_restart():
    view = replace(SERVING, unit=UNGUARDED, drop_in_current=False)
    assert actions(view) == [Action.WRITE_DROP_IN]
    assert decide(view, NOW).waiting == (plan.UNGUARDED_NO_DROP_IN,)


@cases("view", {"stopped": replace(SILENT, unit=OFF), "running": SERVING})
def test_a_changed_unit_is_reported_and_not_started(view):
    view = replace(view, unit=replace(view.unit, foreign="another program"))
    assert actions(view) == []
    assert [waiting.what for waiting in decide(view, NOW).waiting] == [plan.UNIT_CHANGED]


def test_without_a_grant_nothing_is_issued_installed_or_started():
    view = replace(STARTING, unit=OFF, has_grant=False, has_leaf=False, files_current=False)
    assert actions(view) == []
