"""The signer's log of bootstrap attempts: when an attempt stands, is confirmed, or is over."""

from datetime import timedelta

from keel.formats import codec
from keel.mesh.etcd.cluster.bootstrap_plan import (
    BootstrapView,
    Candidate,
    NoBootstrap,
    plan_bootstrap,
    reserve,
)
from keel.mesh.etcdstate.bootstraps import (
    RECORD_LIFE,
    BootstrapLog,
    confirm,
    current_attempt,
    note_given_up,
    note_leader,
)
from keel.values.record_types import replace
from tests.etcdpki.make import MESH, NOW
from tests.etcdstate.make import F1, F2, NONCE, key, party

EXPIRED = NOW + RECORD_LIFE


def view(candidates, *, joiner=None, log=None, silent=""):
    return BootstrapView(
        mesh=MESH,
        signer=party("a"),
        log=log or BootstrapLog(),
        candidates=tuple(
            Candidate(name=name, member=party(name), answers=name not in silent)
            for name in candidates
        ),
        joiner=party(joiner) if joiner else None,
    )


def reserved_for(joiner, *, log=None, formation=F1, now=NOW):
    observed = view("b", joiner=joiner, log=log)
    start = plan_bootstrap(observed, now)
    return reserve(observed, start, formation=formation, nonce=NONCE, now=now)


def test_a_node_that_repeats_its_join_counts_once():
    assert isinstance(plan_bootstrap(view("c", joiner="c"), NOW), NoBootstrap)


def test_an_unconfirmed_attempt_ends_with_its_record():
    log = reserved_for("c")
    assert current_attempt(log, EXPIRED - timedelta(seconds=1)) == log.formations[0]
    assert current_attempt(log, EXPIRED) is None
    log = reserved_for("d", log=log, formation=F2, now=EXPIRED)
    assert [(one.formation, one.over) for one in log.formations] == [(F1, True), (F2, False)]


def test_only_the_joiner_confirms_an_attempt():
    log = reserved_for("c")
    assert confirm(log, key("b"), key("d")) == log
    assert confirm(log, key("b"), key("c")).formations[0].confirmed


def test_a_late_confirmation_does_not_revive_an_attempt_that_has_a_successor():
    log = reserved_for("d", log=reserved_for("c"), formation=F2, now=EXPIRED)
    assert confirm(log, key("c")) == log


def test_a_confirmed_attempt_waits_for_its_silent_member():
    log = confirm(reserved_for("c"), key("c"))
    assert plan_bootstrap(view("bc", log=log, silent="c"), NOW).waiting_for == "c"


def test_a_leader_ends_all_bootstraps():
    begun = confirm(reserved_for("c"), key("c"))
    log = note_leader(begun, begun.formations[0])
    assert (log.formed, log.formations) == (F1, begun.formations)
    assert isinstance(plan_bootstrap(view("de", log=log), NOW), NoBootstrap)


def test_a_restored_log_learns_the_cluster_and_ends_its_own_attempt():
    (cluster,) = confirm(reserved_for("c"), key("c")).formations
    restored = replace(reserved_for("d", formation=F2), epoch=7)
    log = note_leader(restored, cluster)
    assert (log.formed, log.epoch) == (F1, 7)
    assert log.formations == (replace(restored.formations[0], over=True), cluster)


def test_the_log_reads_back_as_it_was_written():
    log = note_given_up(reserved_for("c"), F1, key("b"))
    assert (
        codec.loads(BootstrapLog, codec.dumps(log), max_bytes=9999, unknown=codec.Unknown.KEEP)
        == log
    )
