"""The files that etcd loads at a start: the guard installs them from keel's verified state."""

import json

import pytest

from keel.mesh.etcd.local.start_guard import guard, restart_due, was_guarded
from keel.mesh.etcdstate import RecordState, Stage
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import Fingerprint
from tests.cases import cases
from tests.etcd.local.start_guard_kit import Answers, at_its_address, install, marker_of, with_data
from tests.etcdstate import make
from tests.fakes.net import FakeNet
from tests.raises import raises

OTHER_ROOT = make.root(generation=2)
LEARNER_RECORD = make.record(epoch=2, state=RecordState.EXISTING, names="abcd")


@pytest.fixture
def node(tmp_path):
    return at_its_address(FakeNet(tmp_path).node("c"))


def start(node, peers=None):
    return guard(node.host, peers or Answers(), invocation="abc")


def installed(node):
    return {path.name: path.read_bytes() for path in node.paths.etcd_config.iterdir()}


@pytest.mark.parametrize("has_record", [True, False], ids=["with its record", "record lost"])
@cases(
    "name, content",
    {
        "trust missing": ("trust.pem", None),
        "trust empty": ("trust.pem", b""),
        "trust damaged": ("trust.pem", make.bundle() + b"\n"),
        "trust of another root": ("trust.pem", make.bundle(OTHER_ROOT)),
        "CRL missing": ("crl.der", None),
        "CRL empty": ("crl.der", b""),
        "CRL of another root": ("crl.der", make.crl(by=OTHER_ROOT)),
        "certificate missing": ("member.pem", None),
        "certificate damaged": ("member.pem", b"x"),
        "certificate of another member": ("member.pem", make.credential("b").reveal()),
        "client port's certificate missing": ("server.pem", None),
        "client port's certificate damaged": ("server.pem", b"x"),
    },
)
def test_etcd_never_loads_a_changed_file(node, name, content, has_record):
    with_data(install(node, cluster=make.cluster(Stage.FORMED)))
    start(node)
    before = installed(node)
    if not has_record:
        node.paths.etcd_record.unlink()
    path = node.paths.etcd_config / name
    path.unlink()
    if content is not None:
        path.write_bytes(content)
    start(node)
    assert installed(node) == before


@cases(
    "record, stale",
    {
        "a bootstrap": (make.record(), RecordState.EXISTING),
        "a learner": (LEARNER_RECORD, RecordState.NEW),
    },
)
def test_the_initial_state_is_the_record_s_whatever_etcd_env_said(node, record, stale):
    start(install(node, record=record))
    env = node.paths.etcd_config / "etcd.env"
    wanted = f"ETCD_INITIAL_CLUSTER_STATE={record.state}"
    assert wanted in env.read_text()
    env.write_text(env.read_text().replace(wanted, f"ETCD_INITIAL_CLUSTER_STATE={stale}"))
    assert start(node).state is record.state
    assert wanted in env.read_text()


@cases("content", {"empty": b"", "of another root": make.crl(by=OTHER_ROOT)})
def test_etcd_does_not_start_with_a_bad_crl_in_keel_s_state(node, content):
    install(node).paths.etcd_crl.write_bytes(content)
    with raises(Refused, "start-no-trust"):
        start(node)
    assert "crl.der" not in installed(node)


def test_etcd_does_not_start_when_keel_s_state_trusts_another_root(node):
    install(node).paths.etcd_trust.write_bytes(make.bundle(OTHER_ROOT))
    node.paths.etcd_crl.write_bytes(make.crl(by=OTHER_ROOT))
    with raises(Refused, "start-chain"):
        start(node)
    assert "trust.pem" not in installed(node)


def test_a_record_that_names_another_root_starts_no_cluster(node):
    record = replace(make.record(), root=Fingerprint("0" * 64))
    with raises(Refused, "start-no-record"):
        start(install(node, record=record))


def test_a_refused_start_writes_nothing(node):
    before = installed(install(node))
    with raises(Refused, "start-cluster-exists"):
        start(node, Answers(led=(make.address("a"),)))
    assert installed(node) == before
    assert marker_of(node) is None
    assert not node.paths.etcd_loaded.exists()


def test_a_learner_s_first_start_queries_all_peers_at_once(node):
    peers = Answers()
    start(install(node, record=LEARNER_RECORD), peers)
    assert peers.asked == [tuple(map(make.address, "abd"))]


def running(node):
    """Start etcd through the guard."""
    with_data(install(node, cluster=make.cluster(Stage.FORMED)))

    def run_guard():
        invocation = node.units.state(ETCD_UNIT).invocation_id
        return bool(guard(node.host, Answers(), invocation=invocation))

    node.units.on_start[ETCD_UNIT] = run_guard
    node.units.start(ETCD_UNIT)
    return node


def test_an_unreadable_note_of_the_start_counts_as_no_guard(node):
    assert was_guarded(running(node).host, node.units.state(ETCD_UNIT))
    node.paths.etcd_loaded.write_text("{}")
    assert not was_guarded(node.host, node.units.state(ETCD_UNIT))


def test_the_first_release_s_note_of_the_start_is_understood(node):
    note = json.loads(running(node).paths.etcd_loaded.read_bytes())
    note |= {"settings": "0" * 64, "roots": ["0" * 64], "boot": "b", "time": "2026-12-01T12:00:00Z"}
    node.paths.etcd_loaded.write_text(json.dumps(note))
    assert was_guarded(node.host, node.units.state(ETCD_UNIT))
    assert restart_due(node.host)
