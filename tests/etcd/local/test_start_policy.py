"""The rules that decide whether etcd may start, with one case for each refusal."""

from datetime import timedelta

import pytest

from keel.mesh.etcd.local.start_policy import StartView, judge_start
from keel.mesh.etcdpki import parse_credential
from keel.mesh.etcdstate import Marker, RecordState, Stage
from keel.ports.local_etcd import DataState
from keel.results.errors import Refused
from keel.values.record_types import replace
from tests.etcdpki import make as pki
from tests.etcdpki.make import NOW
from tests.etcdstate import make
from tests.etcdstate.make import F1, F2
from tests.raises import raises

FIRST = StartView(
    address=make.address("c"),
    address_present=True,
    cluster=make.cluster(),
    record=make.record(),
    roots=(make.root().certificate,),
    own=parse_credential(make.credential("c")),
    data=DataState.ABSENT,
    marker=None,
)
MINE = Marker(formation=F1, attempt=1)
RUNNING = replace(FIRST, data=DataState.PRESENT, marker=MINE)
FORMED = replace(RUNNING, cluster=make.cluster(Stage.FORMED))
LEARNER = replace(FIRST, record=make.record(epoch=2, state=RecordState.EXISTING, names="abcd"))


@pytest.mark.parametrize(
    ("view", "state", "marker"),
    [
        (FIRST, RecordState.NEW, MINE),
        (replace(FIRST, data=DataState.EMPTY), RecordState.NEW, MINE),
        (replace(RUNNING, data=DataState.NO_LOG), RecordState.NEW, None),
        (replace(FIRST, marker=MINE), RecordState.NEW, None),
        (replace(FIRST, marker=Marker(formation=F2, attempt=1)), RecordState.NEW, MINE),
        (LEARNER, RecordState.EXISTING, MINE),
        (replace(LEARNER, leaders=(make.address("a"),)), RecordState.EXISTING, MINE),
        (replace(FIRST, leaders=(make.address("a"),), awaited=True), RecordState.EXISTING, MINE),
        (RUNNING, RecordState.EXISTING, None),
        (replace(RUNNING, leaders=(make.address("a"),)), RecordState.EXISTING, None),
        (FORMED, RecordState.EXISTING, None),
        (replace(FORMED, record=None), RecordState.EXISTING, None),
    ],
    ids=[
        "a bootstrap", "a bootstrap over an empty directory", "killed before the log was begun",
        "killed after the marker",
        "the marker of data that was moved aside", "a learner", "a learner sees the leader",
        "the cluster exists and expects this member",
        "a start again before it was formed", "a start again beside a leader", "formed",
        "formed without its record",
    ],
)  # fmt: skip
def test_a_start_is_allowed(view, state, marker):
    allowed = judge_start(view, NOW)
    assert (allowed.state, allowed.marker) == (state, marker)


@pytest.mark.parametrize(
    ("view", "rule"),
    [
        (replace(FIRST, cluster=make.cluster(Stage.IDLE)), "start-no-cluster"),
        (replace(FIRST, address_present=False), "start-no-address"),
        (replace(FORMED, foreign="ETCD_WAL_DIR"), "start-settings-foreign"),
        (replace(FIRST, own=parse_credential(make.credential("b"))), "start-chain"),
        (replace(FIRST, roots=(make.root(generation=2).certificate,)), "start-chain"),
        (replace(FORMED, removed=True), "start-removed"),
        (replace(FORMED, restored=True), "start-restored"),
        (replace(RUNNING, marker=None), "start-data-unmarked"),
        (replace(FORMED, marker=None), "start-data-unmarked"),
        (replace(RUNNING, marker=Marker(formation=F2, attempt=1)), "start-data-foreign"),
        (replace(FORMED, marker=Marker(formation=F1, attempt=2)), "start-data-foreign"),
        (replace(FORMED, data=DataState.ABSENT), "start-data-missing"),
        (replace(FORMED, data=DataState.EMPTY, marker=None), "start-data-missing"),
        (replace(FORMED, data=DataState.NO_LOG), "start-data-missing"),
        (replace(FORMED, data=DataState.NO_LOG, marker=None), "start-data-unmarked"),
        (replace(RUNNING, data=DataState.NO_LOG, marker=None), "start-data-unmarked"),
        (replace(FIRST, served=True), "start-data-missing"),
        (replace(FIRST, record=None), "start-no-record"),
        (replace(FIRST, leaders=(make.address("a"),)), "start-cluster-exists"),
    ],
    ids=[
        "idle", "no address", "another's setting",
        "another's certificate", "another root's",
        "removed", "restored", "unmarked", "unmarked, formed", "another formation's data",
        "another attempt's data", "formed, no data", "formed, empty", "formed, no log",
        "unmarked, formed, no log", "unmarked, no log", "served before", "no record",
        "somebody has a leader",
    ],
)  # fmt: skip
def test_a_start_is_refused_by_its_own_rule(view, rule):
    with raises(Refused, rule) as caught:
        judge_start(view, NOW)
    assert caught.value.remedy()


def test_an_expired_certificate_stops_the_start_and_a_late_crl_does_not():
    with raises(Refused, "start-chain"):
        judge_start(FIRST, NOW + timedelta(days=40))
    under = make.intermediate(address=make.address("c"))
    renewed = pki.member(under, address=make.address("c"), now=NOW + timedelta(days=39))
    old = replace(FIRST, own=renewed)
    assert judge_start(old, NOW + timedelta(days=40)).marker == MINE
