"""Each condition of a link in the catalog: a state in which it holds, and one in which it fails."""

from datetime import timedelta

import pytest

from keel.mesh.monitoring.deciding.causes import CONDITIONS, mark
from keel.mesh.monitoring.deciding.disk_warnings import OWN_DISK
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.service_status import MEMBERS_SILENT
from keel.mesh.monitoring.deciding.situation import situations
from keel.mesh.monitoring.problems.catalog import CATALOG, finding, note, warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.links import ANY_CODE, When
from keel.mesh.reach.tolerance import LastPath
from keel.results.errors import PeerError
from keel.results.outcome import Waiting
from keel.results.rule_names import ETCD_DATA_MISSING
from keel.values.record_types import replace
from tests.flow.monitoring.reports_kit import healthy_voter


@pytest.fixture(scope="module")
def healthy(tmp_path_factory):
    return healthy_voter(tmp_path_factory.mktemp("world"))


def with_namesake(node, name):
    """The named member becomes a later machine with the name b."""
    (first,), (other,) = node.view.named("b"), node.view.named(name)
    admission = replace(other.admission, name="b", time=first.admission.time + timedelta(days=1))
    later = replace(other, admission=admission, names=first.names)
    members = tuple(later if one == other else one for one in node.view.members)
    return replace(node, view=replace(node.view, members=members))


def arrange(seen, *, down="", relay_of_c=None, namesake=None, ahead="", **of_etcd):
    """Return the reports after the members in `down` have fallen silent."""
    node = with_namesake(seen.node, namesake) if namesake else seen.node
    keys = {one.display: one.key for one in node.view.members}
    paths = {"c": LastPath(relayed=True, needs=(keys[relay_of_c],))} if relay_of_c else {}
    members = tuple(
        replace(
            report,
            member=node.view.by_key(report.member.key),
            state=Liveness.DOWN if report.member.display in down else Liveness.UP,
            heard=False,
            clock_offset=timedelta(days=report.member.display in ahead),
            lost_path=paths.get(report.member.display),
        )
        for report in seen.mesh.members
    )
    topology = replace(seen.mesh.topology, reports={})
    roles = {key: role for key, role in seen.etcd.roles.items() if node.name_of(key) not in down}
    mesh = replace(seen.mesh, node=node, members=members, topology=topology)
    return mesh, replace(seen.etcd, roles=roles, **of_etcd)


def waits_for(name):
    return (Waiting(what="a step", waiting_for=name, why="it does not respond"),)


A_KEY, B_KEY = (warn(Code.WIREGUARD_KEY_TWICE, subject=name) for name in "ab")
B_DOWN, C_DOWN = (warn(Code.MEMBER_DOWN, subject=name) for name in "bc")
B_UNRESOLVED = warn(Code.HOST_NAME_UNRESOLVED, subject="b")
ALL_SILENT, NO_QUORUM = warn(Code.ALL_SILENT), warn(Code.ETCD_NO_QUORUM)
ETCD_DOWN, NOT_SERVING = warn(Code.ETCD_DOWN), note(Code.ETCD_NOT_SERVING)
FULL_DISK, APART = warn(Code.DISK_SPACE), warn(Code.ETCD_VOTERS_APART)
FAILED, CUT_OFF = warn(Code.ETCD_FAILED, reason=PeerError.code), warn(Code.SITE_CUT_OFF)
WAITS, TWICE = warn(Code.ETCD_WAITS, subject="a step"), warn(Code.NAME_TWICE, subject="b")
MOVED = warn(Code.SIGNER_MOVED)
ENDS, CLOCK = warn(Code.CERTIFICATE_ENDS), warn(Code.CLOCK_OFF)
BOTH = {"down": "bc"}
RELAYED = {"down": "bc", "relay_of_c": "b"}

# A row has two problems, and the facts. The link leads from the first problem to the second.
HOLDS = {
    When.ALWAYS: ([warn(Code.CLOCK_OFF), finding(Code.CLOCK_WRONG)], {}),
    When.CAUSE_IS_FINDING: ([ETCD_DOWN, finding(Code.DISK_SPACE)], {}),
    When.CAUSE_IS_WARNING_BUT_NO_WAIT: ([NOT_SERVING, NO_QUORUM], {}),
    When.CAUSE_IS_ABOUT_THIS_NODE: ([B_DOWN, A_KEY], BOTH),
    When.NO_DEAD_RELAY_EXPLAINS_CAUSE: ([B_DOWN, ALL_SILENT], BOTH),
    When.PROBLEM_IS_NOTE: ([note(Code.PATH_RELAYED), APART], {}),
    When.DISK_IS_OWN: ([warn(Code.DISK_LOW, reason=OWN_DISK), FULL_DISK], {}),
    When.ERROR_IS_FROM_NETWORK: ([FAILED, CUT_OFF], {}),
    When.ERROR_IS_FROM_NETWORK_AND_ALL_ARE_DOWN: ([FAILED, B_DOWN], BOTH),
    When.CAUSE_SILENCES_THESE_MEMBERS: ([ALL_SILENT, B_UNRESOLVED], RELAYED),
    When.MEMBER_IS_LOST_RELAY: ([C_DOWN, B_DOWN], RELAYED),
    When.MEMBER_IS_DEAD_NAMESAKE: ([TWICE, B_DOWN], {"down": "b", "namesake": "c"}),
    When.MEMBER_IS_AWAITED: ([WAITS, B_DOWN], {"down": "b", "waiting": waits_for("b")}),
    When.INSTANCES_ARE_ON_SILENT_MEMBERS: (
        [warn(Code.SERVICE_UNHEALTHY, reason=MEMBERS_SILENT), B_DOWN],
        {"down": "b"},
    ),
    When.SUCCESSOR_IS_UNVERIFIED: ([ETCD_DOWN, MOVED], {"unverified_successor": "b"}),
    When.LOST_DATA_COSTS_QUORUM: ([NO_QUORUM, ETCD_DOWN], {"obstacle": ETCD_DATA_MISSING}),
    When.START_AWAITS_MEMBER: ([replace(ETCD_DOWN, reason="start-alone"), NO_QUORUM], {}),
    When.SILENCE_COSTS_QUORUM: ([NO_QUORUM, ALL_SILENT], BOTH),
    When.MEMBER_IS_FIRST_MISSING_VOTER: ([NO_QUORUM, B_DOWN], BOTH),
    When.OWN_CLOCK_IS_OUTVOTED: ([ENDS, CLOCK], {"ahead": "bc"}),
    When.OWN_CLOCK_STOPS_TASK: ([FAILED, CLOCK], {"ahead": "bc"}),
}
FAILS = [
    (When.INSTANCES_ARE_ON_SILENT_MEMBERS, [warn(Code.SERVICE_UNHEALTHY), B_DOWN], {"down": "b"}),
    (When.OWN_CLOCK_IS_OUTVOTED, [ENDS, CLOCK], {"ahead": "b"}),
    (When.OWN_CLOCK_STOPS_TASK, [FAILED, CLOCK], {"ahead": "b"}),
    (When.OWN_CLOCK_STOPS_TASK, [warn(Code.ETCD_FAILED), CLOCK], {"ahead": "bc"}),
    (When.CAUSE_IS_FINDING, [ETCD_DOWN, FULL_DISK], {}),
    (When.CAUSE_IS_WARNING_BUT_NO_WAIT, [NOT_SERVING, WAITS], {}),
    (When.CAUSE_IS_WARNING_BUT_NO_WAIT, [NOT_SERVING, finding(Code.DISK_SLOW)], {}),
    (When.CAUSE_IS_ABOUT_THIS_NODE, [B_DOWN, B_KEY], BOTH),
    (When.NO_DEAD_RELAY_EXPLAINS_CAUSE, [B_DOWN, ALL_SILENT], RELAYED),
    (When.PROBLEM_IS_NOTE, [finding(Code.PATH_RELAYED), APART], {}),
    (When.DISK_IS_OWN, [warn(Code.DISK_LOW), FULL_DISK], {}),
    (When.ERROR_IS_FROM_NETWORK, [warn(Code.ETCD_FAILED), CUT_OFF], {}),
    (When.ERROR_IS_FROM_NETWORK_AND_ALL_ARE_DOWN, [FAILED, B_DOWN], {"down": "b"}),
    (When.ERROR_IS_FROM_NETWORK_AND_ALL_ARE_DOWN, [warn(Code.ETCD_FAILED), B_DOWN], BOTH),
    (When.CAUSE_SILENCES_THESE_MEMBERS, [ALL_SILENT, B_UNRESOLVED], BOTH),
    (When.CAUSE_SILENCES_THESE_MEMBERS, [C_DOWN, B_UNRESOLVED], RELAYED),
    (When.MEMBER_IS_LOST_RELAY, [C_DOWN, B_DOWN], BOTH),
    (When.MEMBER_IS_LOST_RELAY, [C_DOWN, B_DOWN], {**RELAYED, "namesake": "a"}),
    (When.MEMBER_IS_DEAD_NAMESAKE, [TWICE, C_DOWN], {"down": "bc", "namesake": "c"}),
    (When.MEMBER_IS_AWAITED, [WAITS, B_DOWN], {"down": "b", "waiting": waits_for("c")}),
    (When.SUCCESSOR_IS_UNVERIFIED, [ETCD_DOWN, MOVED], {}),
    (When.LOST_DATA_COSTS_QUORUM, [NO_QUORUM, ETCD_DOWN], {}),
    (
        When.LOST_DATA_COSTS_QUORUM,
        [NO_QUORUM, ETCD_DOWN],
        {"down": "b", "obstacle": ETCD_DATA_MISSING},
    ),
    (When.START_AWAITS_MEMBER, [ETCD_DOWN, NO_QUORUM], {}),
    (When.SILENCE_COSTS_QUORUM, [NO_QUORUM, ALL_SILENT], RELAYED),
    (When.MEMBER_IS_FIRST_MISSING_VOTER, [NO_QUORUM, B_DOWN], {"down": "b"}),
    (When.MEMBER_IS_FIRST_MISSING_VOTER, [warn(Code.ETCD_STARTING), B_DOWN], BOTH),
]


def link(healthy, when, problems, facts):
    """Return the code to which the first problem is linked."""
    problem, cause = problems
    entry = CATALOG[problem.code]
    links = {**entry.explained_by, **entry.implied_by}
    assert links.get(cause.code, links.get(ANY_CODE)) is when
    marked, _ = mark(situations(problems, *arrange(healthy, **facts), healthy.now))
    return marked.caused_by if cause.code in entry.explained_by else marked.implied_by


@pytest.mark.parametrize("when", When)
def test_a_condition_that_holds_links_two_problems(healthy, when):
    assert link(healthy, when, *HOLDS[when]) == HOLDS[when][0][1].code


@pytest.mark.parametrize(("when", "problems", "facts"), FAILS)
def test_a_condition_that_fails_leaves_two_problems_apart(healthy, when, problems, facts):
    assert link(healthy, when, problems, facts) is None


def test_every_condition_has_a_function_and_a_state_in_which_it_fails():
    assert set(CONDITIONS) == set(When) == {When.ALWAYS, *(when for when, *_ in FAILS)}
