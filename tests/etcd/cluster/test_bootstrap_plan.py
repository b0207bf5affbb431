"""When a bootstrap starts, waits or is given up, from every interrupted state."""

import itertools
from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

import pytest
from hypothesis import given, settings, strategies as st

from keel.mesh.etcd.cluster.bootstrap_plan import (
    AbandonBootstrap,
    BootstrapView,
    Candidate,
    NoBootstrap,
    StartBootstrap,
    plan_bootstrap,
    reserve,
)
from keel.mesh.etcd.ids import bootstrap_cluster_id, cluster_token
from keel.mesh.etcdstate.bootstraps import (
    RECORD_LIFE,
    BootstrapAttempt,
    BootstrapLog,
    BootstrapMember,
    cancel,
    confirm,
    current_attempt,
    note_given_up,
)
from keel.outcome import Waiting
from keel.types import FormationId, MeshId, Nonce, SigningKey
from tests.records import replace

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
MESH = MeshId("00112233445566778899aabbccddeeff")
NONCE = Nonce("ab" * 16)
F1, F2 = FormationId("01" * 8), FormationId("02" * 8)


def member(letter):
    number = ord(letter)
    return BootstrapMember(
        address=IPv6Address(f"fd00::{letter}:1"), key=SigningKey(f"{number:02x}" * 32)
    )


H, B, C, D, E = (member(letter) for letter in "abcde")


def candidate(who, *, answers=True):
    return Candidate(name=f"node-{who.address.packed[13]:x}", member=who, answers=answers)


def view(*candidates, log=None, joiner=None, removed=()):
    return BootstrapView(
        mesh=MESH,
        signer=H,
        log=log or BootstrapLog(),
        candidates=candidates,
        joiner=joiner,
        removed=frozenset(one.key for one in removed),
    )


def reserved(at, *, formation=F1, now=NOW):
    decided = plan_bootstrap(at, now)
    assert isinstance(decided, StartBootstrap)
    return reserve(at, decided, formation=formation, nonce=NONCE, now=now)


def with_joiner():
    return view(candidate(B), joiner=C)


def test_the_two_earliest_granted_that_answer_are_chosen():
    decision = plan_bootstrap(
        view(candidate(C, answers=False), candidate(D), candidate(B), candidate(E)), NOW
    )
    assert isinstance(decision, StartBootstrap)
    assert decision.members == (H, D, B)


def test_who_joins_comes_after_two_that_are_ready_already():
    log = reserved(view(candidate(B), candidate(C), joiner=D))
    assert log.formations[0].members == (H, B, C)
    assert log.formations[0].joiner is None
    assert log.formations[0].confirmed


@pytest.mark.parametrize(
    ("at", "expected"),
    [
        (view(), NoBootstrap(why="1 of 3 members are ready for a cluster")),
        (view(candidate(B)), NoBootstrap(why="2 of 3 members are ready for a cluster")),
        (
            view(candidate(B), joiner=C, log=BootstrapLog(formed=F1)),
            NoBootstrap(why="the cluster is there"),
        ),
        (replace(with_joiner(), sees_leader=True), NoBootstrap(why="a leader was seen")),
    ],
    ids=["alone", "two", "formed", "a leader"],
)
def test_no_bootstrap_without_need(at, expected):
    assert plan_bootstrap(at, NOW) == expected


@pytest.mark.parametrize(
    ("at", "waiting_for"),
    [
        (view(candidate(B), candidate(C, answers=False)), "node-c"),
        (replace(with_joiner(), change_pending=True), "its network change"),
        (replace(with_joiner(), signer_ready=False), "the signer's own grant"),
    ],
    ids=["a silent member", "an open window", "no grant of its own"],
)
def test_a_bootstrap_waits_and_says_for_whom(at, waiting_for):
    decision = plan_bootstrap(at, NOW)
    assert isinstance(decision, Waiting)
    assert decision.waiting_for == waiting_for


def test_a_reservation_has_token_id_and_an_hour():
    log = reserved(replace(with_joiner(), log=BootstrapLog(epoch=7)))
    assert log == BootstrapLog(
        epoch=7,
        formations=(
            BootstrapAttempt(
                formation=F1,
                nonce=NONCE,
                members=(H, B, C),
                cluster_id=bootstrap_cluster_id(
                    (H.address, B.address, C.address), cluster_token(MESH, F1)
                ),
                reserved=NOW,
                expires=NOW + timedelta(hours=1),
                joiner=C.key,
            ),
        ),
    )


@pytest.mark.parametrize("joiner", [C, D], ids=["the same again", "the second of two"])
def test_who_joins_while_a_reservation_stands_waits(joiner):
    log = reserved(with_joiner())
    decision = plan_bootstrap(view(candidate(B), joiner=joiner, log=log), NOW)
    assert isinstance(decision, Waiting)
    assert decision.waiting_for == f"formation {F1}"


def test_a_confirmed_formation_stands_after_its_record_expired():
    log = confirm(reserved(with_joiner()), C.key)
    decision = plan_bootstrap(view(candidate(B), candidate(C), log=log), NOW + 3 * RECORD_LIFE)
    assert isinstance(decision, Waiting)
    assert decision.waiting_for == f"a leader of formation {F1}"


def test_a_cancelled_claim_frees_the_reservation_but_a_confirmed_one_stays():
    log = reserved(with_joiner())
    assert current_attempt(cancel(log, C.key), NOW) is None
    assert current_attempt(cancel(confirm(log, C.key), C.key), NOW) is not None
    assert cancel(log, D.key) == log


def confirmed_and_halved():
    """Two of the three were removed before a leader was seen."""
    log = confirm(reserved(with_joiner()), C.key)
    return view(candidate(D), candidate(E), log=log, removed=(B, C))


def test_a_formation_without_a_quorum_is_given_up_before_another_is_begun():
    at = confirmed_and_halved()
    decision = plan_bootstrap(at, NOW)
    assert isinstance(decision, AbandonBootstrap)
    assert decision.formation == F1
    given_up = replace(at, log=note_given_up(at.log, F1, H.key))
    new = reserved(given_up, formation=F2)
    assert new.formations[1].members == (H, D, E)
    assert new.formations[0].over


def test_one_that_is_left_of_it_beside_another_signer_is_for_a_person():
    log = confirm(reserved(with_joiner()), C.key)
    at = replace(view(candidate(D), log=log, removed=(H, B)), signer=E)
    waits = plan_bootstrap(at, NOW)
    assert isinstance(waits, Waiting)
    assert "keel mesh leave" in waits.why


def test_two_of_three_that_are_left_could_still_elect():
    at = confirmed_and_halved()
    one_left = replace(at, removed=frozenset({B.key}), log=note_given_up(at.log, F1, H.key))
    decision = plan_bootstrap(one_left, NOW)
    assert isinstance(decision, Waiting)  # H and C are two of three: they could still elect


def test_a_log_that_lacks_what_was_started_here_starts_no_bootstrap():
    at = replace(view(candidate(B), candidate(C)), started_here=frozenset({F2}))
    waits = plan_bootstrap(at, NOW)
    assert isinstance(waits, Waiting)
    assert F2 in waits.why
    known = replace(at, log=reserved(with_joiner(), formation=F2), started_here=frozenset({F2}))
    assert isinstance(plan_bootstrap(known, NOW + 2 * RECORD_LIFE), StartBootstrap)


events = st.lists(
    st.tuples(
        st.sampled_from(["admit", "tend", "confirm", "cancel", "give-up", "remove", "later"]),
        st.integers(min_value=0, max_value=3),
    ),
    max_size=14,
)


@settings(max_examples=300, deadline=None)
@given(story=events)
def test_never_two_formations_that_could_both_elect_a_leader(story):
    """Members start a formation once it is confirmed, and a quorum of one elects a leader unless
    it gave it up: whatever happens, at most one formation ever has such a quorum."""
    others, log, now = (B, C, D, E), BootstrapLog(), NOW
    removed: set[SigningKey] = set()
    for number, (what, which) in enumerate(story):
        who = others[which]
        joiner = who if what == "admit" and who.key not in removed else None
        at = view(
            *(candidate(one) for one in others if one.key not in removed),
            log=log,
            joiner=joiner,
            removed=[one for one in others if one.key in removed],
        )
        match what:
            case "admit" | "tend":
                decided = plan_bootstrap(at, now)
                if isinstance(decided, StartBootstrap):
                    name = FormationId(f"{number + 1:016x}")
                    log = reserve(at, decided, formation=name, nonce=NONCE, now=now)
            case "confirm":
                log = confirm(log, who.key)
            case "cancel":
                log = cancel(log, who.key)
            case "give-up":
                decided = plan_bootstrap(at, now)
                if isinstance(decided, AbandonBootstrap):
                    log = note_given_up(log, decided.formation, H.key)
            case "remove":
                removed.add(who.key)
            case _:
                now += RECORD_LIFE
        startable = [
            {one.key for one in each.members} - set(each.given_up) - removed
            for each in log.formations
            if each.confirmed
        ]
        assert sum(len(willing) > 1 for willing in startable) <= 1
        for one, other in itertools.combinations(log.formations, 2):
            assert one.formation != other.formation
