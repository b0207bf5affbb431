"""When a bootstrap starts, waits or is abandoned, from every interrupted state."""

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
from keel.mesh.etcd_ids import bootstrap_cluster_id, cluster_token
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
from keel.results.outcome import Waiting
from keel.values.record_types import replace
from keel.values.types import FormationId, MeshId, Nonce, SigningKey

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


def test_the_two_earliest_enrolled_members_that_respond_are_chosen():
    decision = plan_bootstrap(
        view(candidate(C, answers=False), candidate(D), candidate(B), candidate(E)), NOW
    )
    assert isinstance(decision, StartBootstrap)
    assert decision.members == (H, D, B)


def test_two_ready_members_are_preferred_to_a_joining_node():
    log = reserved(view(candidate(B), candidate(C), joiner=D))
    assert log.formations[0].members == (H, B, C)
    assert log.formations[0].joiner is None
    assert log.formations[0].confirmed


@pytest.mark.parametrize(
    ("at", "expected"),
    [
        (view(), NoBootstrap(why="1 of 3 members are ready to start etcd")),
        (view(candidate(B)), NoBootstrap(why="2 of 3 members are ready to start etcd")),
        (
            view(candidate(B), joiner=C, log=BootstrapLog(formed=F1)),
            NoBootstrap(why="the etcd cluster already exists"),
        ),
        (
            replace(with_joiner(), sees_leader=True),
            NoBootstrap(why="a member's etcd already has a leader"),
        ),
    ],
    ids=["alone", "two", "formed", "a leader"],
)
def test_no_bootstrap_starts_with_too_few_members_or_an_existing_cluster(at, expected):
    assert plan_bootstrap(at, NOW) == expected


@pytest.mark.parametrize(
    ("at", "waiting_for", "why"),
    [
        (
            view(candidate(B), candidate(C, answers=False)),
            "node-c",
            "three members must be reachable",
        ),
        (replace(with_joiner(), change_pending=True), "the signer", "network change"),
        (
            replace(with_joiner(), signer_ready=False),
            "the signer's own certificate",
            "one of the first members",
        ),
    ],
    ids=["a silent member", "a pending network change", "no certificate"],
)
def test_a_waiting_bootstrap_names_what_it_waits_for(at, waiting_for, why):
    decision = plan_bootstrap(at, NOW)
    assert isinstance(decision, Waiting)
    assert decision.waiting_for == waiting_for
    assert why in decision.why


def test_a_reservation_has_a_cluster_id_and_lasts_an_hour():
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
def test_a_joining_node_waits_while_a_reservation_is_open(joiner):
    log = reserved(with_joiner())
    decision = plan_bootstrap(view(candidate(B), joiner=joiner, log=log), NOW)
    assert isinstance(decision, Waiting)
    assert (decision.waiting_for, decision.since) == ("a joining node", NOW)


def test_a_confirmed_formation_remains_after_its_record_has_expired():
    log = confirm(reserved(with_joiner()), C.key)
    decision = plan_bootstrap(view(candidate(B), candidate(C), log=log), NOW + 3 * RECORD_LIFE)
    assert isinstance(decision, Waiting)
    assert (decision.waiting_for, decision.since) == ("the election of a leader", NOW)


def test_a_cancelled_claim_frees_the_reservation_but_a_confirmed_one_stays():
    log = reserved(with_joiner())
    assert current_attempt(cancel(log, C.key), NOW) is None
    assert current_attempt(cancel(confirm(log, C.key), C.key), NOW) is not None
    assert cancel(log, D.key) == log


def confirmed_and_halved():
    """Two of the three were removed before a leader was seen."""
    log = confirm(reserved(with_joiner()), C.key)
    return view(candidate(D), candidate(E), log=log, removed=(B, C))


def test_a_formation_without_a_quorum_is_abandoned_before_another_begins():
    at = confirmed_and_halved()
    decision = plan_bootstrap(at, NOW)
    assert isinstance(decision, AbandonBootstrap)
    assert decision.formation == F1
    given_up = replace(at, log=note_given_up(at.log, F1, H.key))
    new = reserved(given_up, formation=F2)
    assert new.formations[1].members == (H, D, E)
    assert new.formations[0].over


def test_a_formation_that_lost_its_signer_and_its_quorum_waits_for_the_operator():
    log = confirm(reserved(with_joiner()), C.key)
    at = replace(view(candidate(D), log=log, removed=(H, B)), signer=E)
    waits = plan_bootstrap(at, NOW)
    assert isinstance(waits, Waiting)
    assert "keel mesh leave" in waits.why


def test_a_formation_is_kept_while_two_members_could_still_elect_a_leader():
    at = confirmed_and_halved()
    one_left = replace(at, removed=frozenset({B.key}), log=note_given_up(at.log, F1, H.key))
    decision = plan_bootstrap(one_left, NOW)
    assert isinstance(decision, Waiting)  # H and C are two of three: they could still elect


def test_no_bootstrap_starts_if_the_log_lacks_a_formation_that_this_node_began():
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
    """In any history, at most one formation has a quorum that could elect a leader.

    Members start a formation once it is confirmed. A quorum elects a leader unless its members have
    abandoned the formation.
    """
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
