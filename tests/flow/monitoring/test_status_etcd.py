"""The output of `keel mesh status`, `--check` and `keel diff` in each state of the etcd cluster.

Each state is a function that prepares the world and returns the node on which to run the commands.
"""

import dataclasses
from collections.abc import Callable

import pytest

from keel.cli import spec as cli_spec, status as cli
from keel.mesh import etcdstate
from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcd.cluster.member_list import Source
from keel.mesh.etcdstate import Failure, files
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding import status_warnings
from keel.mesh.monitoring.observing import liveness_file, status
from keel.mesh.node import store
from keel.results.errors import KeelError
from keel.results.outcome import Waiting
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.fakes.etcd import Member
from tests.flow.etcd.form.form_kit import mesh_without_root
from tests.flow.held import status_json
from tests.flow.monitoring.agreement_kit import assert_one_story
from tests.flow.monitoring.status_kit import down, formed
from tests.flow.steady import expect
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours

SPARE = "Without this voter, the etcd cluster has no fault tolerance"
LISTED = "Until it is removed from etcd, the cluster has no fault tolerance"


def leader(world):
    (cluster,) = world.etcd.births()
    return next(n for n, one in world.etcd.processes.items() if one.member == cluster.leader)


def take_out(world, name):
    """Remove the member from etcd's list, as `etcdctl member remove` does."""
    (cluster,) = world.etcd.births()
    address = world.loaded(name).address.compressed
    gone = next(number for number, one in cluster.members.items() if address in one.peer_url)
    del cluster.members[gone]
    world.etcd.settle()


def two_ready(world):
    """Two members can run etcd, which is too few for a cluster."""
    world.mesh("ab")
    world.timers()
    return "b"


def no_root(world):
    """Three members can run etcd, but the mesh has no root certificate."""
    mesh_without_root(world, "abc")
    return "b"


def forming(world):
    """c has started etcd, but there is no leader because etcd does not start on a and b."""
    world.mesh("ab", spare="c")
    for name in "ab":
        world.etcd.guards[name] = lambda: False
    world.admit("c")
    return "c"


def sample_counters(world, names):
    """Afterwards these nodes know that no packet is newer than their samples."""
    for name in names:
        host = world.host(name)
        liveness_file.update(host, host.wireguard.show("keel0"), {})


def one_cut(world, *, leads):
    formed(world)
    sample_counters(world, "abc")
    cut = next(name for name in "cba" if (name == leader(world)) == leads)
    for other in set("abc") - {cut}:
        world.net.cut(cut, other)
    world.find_paths(seconds=60)
    world.etcd.settle()
    return cut


def follower_cut(world):
    return one_cut(world, leads=False)


def leader_cut(world):
    return one_cut(world, leads=True)


def follower_cut_by_the_others(world):
    cut = follower_cut(world)
    return next(name for name in "abc" if name != cut)


def leader_cut_by_the_others(world):
    cut = leader_cut(world)
    return next(name for name in "abc" if name != cut)


def quorum_lost(world):
    formed(world)
    for name in "bc":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(60)
    world.etcd.settle()
    return "a"


def half_lost(world):
    """Two of four voters are off. etcd is running on a and b, without a quorum."""
    fourth(world)
    (cluster,) = world.etcd.births()
    for number, member in cluster.members.items():
        cluster.members[number] = dataclasses.replace(member, learner=False)
    for name in "cd":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(60)
    world.etcd.settle()
    return "a"


def quorum_lost_and_etcd_down(world):
    quorum_lost(world)
    world.net.nodes["a"].units.stop("etcd.service")
    return "a"


def etcd_of_another_down(world):
    formed(world)
    world.net.nodes["c"].units.stop("etcd.service")
    world.etcd.settle()
    return "a"


def cut_off_from_raft(world):
    """The node is reachable, but a firewall blocks etcd's peer port."""
    formed(world)
    cut = next(name for name in "cba" if name != leader(world))
    world.etcd.shut.add(cut)
    world.etcd.settle()
    return cut


def others_etcd_down(world):
    """All nodes are up, but etcd is running only on a."""
    formed(world)
    for name in "bc":
        world.net.nodes[name].units.stop("etcd.service")
    world.etcd.settle()
    return "a"


def full(world):
    """c's database has reached its quota. The status is taken on a."""
    formed(world)
    world.etcd.full.add("c")
    return "a"


def corrupt(world):
    formed(world)
    world.etcd.corrupt.add("c")
    return "c"


def corrupt_and_gone(world):
    """There is an alarm for a member that is not in the cluster anymore."""
    formed(world)
    (cluster,) = world.etcd.births()
    cluster.alarms.add(81985529216486895)
    return "a"


def two_voters(world):
    formed(world)
    world.net.nodes["c"].units.stop("etcd.service")
    take_out(world, "c")
    return "a"


def one_voter(world):
    two_voters(world)
    world.net.nodes["b"].units.stop("etcd.service")
    take_out(world, "b")
    return "a"


def out_of_the_list(world):
    """c was removed from etcd's list, but is still a member of the mesh."""
    two_voters(world)
    return "c"


def fourth(world):
    formed(world)
    world.node("d")
    world.join("d", world.invite("a"))
    for name in "ad":
        world.tend(name)
    for name in "abcd":
        world.sync(name)


def learner(world):
    fourth(world)
    return "d"


def learner_by_another(world):
    fourth(world)
    return "a"


def learner_cut(world):
    """A learner does not return the member list, so the list comes from the signer's record."""
    fourth(world)
    sample_counters(world, "d")
    for other in "abc":
        world.net.cut("d", other)
    world.net.clock.sleep(60)
    world.etcd.settle()
    return "d"


def in_line(world):
    """A fifth node waits in the queue while the fourth is a learner."""
    world.etcd.catch_up_seconds = 600.0
    fourth(world)
    world.node("e")
    world.join("e", world.invite("a"))
    for name in "abcde":
        world.sync(name)
    for name in "ae":
        world.tend(name)
    return "e"


def signer_gone_and_in_line(world):
    in_line(world)
    world.off("a")
    world.etcd.settle()
    return "e"


def failed(world):
    """A step of the tend has a recorded failure."""
    formed(world)
    host = world.host("a")
    store.save_anyway(
        host,
        host.paths.etcd_failures,
        etcdstate.fail(
            files.load_failures(host),
            code="etcd-stray-foreign",
            subject="etcd",
            text="/var/lib/etcd/default has etcd data that keel did not create",
            remedy="move the directory aside",
            now=host.clock.now(),
        ),
    )
    return "a"


def data_lost(world):
    """etcd is stopped, and its data directory is missing."""
    formed(world)
    node = world.net.nodes["c"]
    node.units.stop("etcd.service")
    node.host.files.remove(node.paths.etcd_data)
    return "c"


def data_lost_and_tended(world):
    """The data is missing, and the tend has recorded that as a failure."""
    data_lost(world)
    world.tend("c")
    return "c"


def starting(world):
    """systemd has started etcd, which is not serving yet."""
    formed(world)
    world.net.nodes["c"].units.stop("etcd.service")
    comes_up(world, "c")
    return "c"


def starting_without_quorum(world):
    quorum_lost_and_etcd_down(world)
    comes_up(world, "a")
    return "a"


def comes_up(world, name):
    unit = world.net.nodes[name].units.unit("etcd.service")
    unit.active = unit.comes_up = True


STATES: dict[str, Callable[[World], str]] = {
    "two-ready": two_ready,
    "no-root": no_root,
    "forming": forming,
    "follower-cut": follower_cut,
    "follower-cut-by-the-others": follower_cut_by_the_others,
    "leader-cut": leader_cut,
    "leader-cut-by-the-others": leader_cut_by_the_others,
    "quorum-lost": quorum_lost,
    "half-lost": half_lost,
    "quorum-lost-etcd-down": quorum_lost_and_etcd_down,
    "other-etcd-down": etcd_of_another_down,
    "cut-off-from-raft": cut_off_from_raft,
    "others-etcd-down": others_etcd_down,
    "two-voters": two_voters,
    "one-voter": one_voter,
    "out-of-the-list": out_of_the_list,
    "learner": learner,
    "learner-by-another": learner_by_another,
    "learner-cut": learner_cut,
    "in-line": in_line,
    "in-line-holder-gone": signer_gone_and_in_line,
    "failed": failed,
    "full": full,
    "corrupt": corrupt,
    "corrupt-and-gone": corrupt_and_gone,
    "data-lost": data_lost,
    "starting": starting,
    "starting-without-quorum": starting_without_quorum,
    "data-lost-and-tended": data_lost_and_tended,
}


def diff(world, name):
    """Return the exit status of `keel diff`, with its output or its error."""
    try:
        found = cli_spec.diff.run(world.host(name))
    except KeelError as error:
        return f"exit {int(error.exit)}: {error.summary()}"
    return f"exit {int(found.exit)}\n{found.text}".rstrip()


@pytest.mark.parametrize("state", STATES)
def test_status_and_diff_match_the_golden_file(state, world):
    name = STATES[state](world)
    found = cli.collect_status(world.host(name))
    check = cli.status.run(world.host(name), check=True).exit
    more = (f"status --check: exit {int(check)}", f"diff: {diff(world, name)}")
    expect(f"etcd-{state}", found, *more)
    assert_one_story(world, name)


def test_the_member_list_comes_from_a_voter_that_responds(world):
    """The first voter's keel has responded, but its etcd has stopped since then."""
    formed(world)
    world.net.nodes["b"].units.stop("etcd.service")
    voters = [world.loaded(name).address for name in "bc"]
    found = member_list.best_known(world.host("a"), None, voters)
    assert found.source is Source.ETCD
    assert len(found.members) == 3
    assert member_list.best_known(world.host("a"), None, voters[:1]).source is Source.RECORD
    own = world.host("a").etcd_at(LOCALHOST).status()
    world.net.nodes["a"].units.stop("etcd.service")
    assert member_list.best_known(world.host("a"), own, ()).source is Source.RECORD


def test_a_member_that_follows_a_leader_is_a_voter_before_the_tend_records_that(world):
    formed(world)
    host = world.host("b")
    starting = replace(files.load_cluster(host), stage=etcdstate.Stage.STARTING)
    host.save(host.paths.etcd_cluster, starting)
    assert status_json(host)["etcd"]["phase"] == "voter"
    world.net.nodes["b"].units.stop("etcd.service")
    assert status_json(host)["etcd"]["phase"] == "forming"


def test_etcd_status_shows_failures(world):
    failed(world)
    text = cli.etcd_status.run(world.host("a")).text
    assert "failing since" in text
    assert "(etcd-stray-foreign)" in text


def seen_from_a(world):
    spec = world.spec("a")
    return spec, *status.collect_all(State(world.host("a"), spec=spec))


def told(world, spec, seen, etcd):
    """Return each warning's code and the last sentence of its text, if that is not the first."""
    found = status_warnings.warnings(spec, seen, etcd, world.host("a").clock.now())
    return [(one.code, one.text.split(". ")[-1] if ". " in one.text else "") for one in found]


def test_fault_tolerance_is_mentioned_only_if_none_is_left(world):
    down(world)
    spec, seen, etcd = seen_from_a(world)
    assert told(world, spec, seen, etcd) == [("member-down", SPARE)]
    serving = [member for member in etcd.members if member.name != "c"]
    five = replace(etcd, members=(*etcd.members, *serving))
    assert told(world, spec, seen, five) == [("member-down", "")]


def test_a_wait_for_a_voter_that_is_down_gives_no_second_warning(world):
    formed(world)
    waiting = (Waiting(what="a renewal", waiting_for="c", why="it does not answer"),)
    spec, seen, etcd = seen_from_a(world)
    assert told(world, spec, seen, replace(etcd, waiting=waiting)) == [("etcd-waits", "")]
    for name in "ab":
        world.net.cut(name, "c")
    world.net.clock.sleep(60)
    spec, seen, etcd = seen_from_a(world)
    assert told(world, spec, seen, replace(etcd, waiting=waiting)) == [("member-down", SPARE)]


def test_missing_data_is_reported_while_etcd_is_starting(world):
    data_lost(world)
    comes_up(world, "c")
    (told,) = status_json(world.host("c"))["warnings"]
    assert (told["code"], "its etcd data is missing" in told["text"]) == ("etcd-down", True)


def test_a_failure_that_keeps_etcd_down_gives_one_warning(world):
    data_lost_and_tended(world)
    spec = world.spec("c")
    seen, etcd = status.collect_all(State(world.host("c"), spec=spec))
    assert told(world, spec, seen, etcd) == [("etcd-down", SPARE)]
    (failure,) = etcd.failures
    other = replace(failure, code="odd", text="it is odd")
    found = told(world, spec, seen, replace(etcd, failures=(failure, other)))
    assert found == [("etcd-down", SPARE), ("etcd-failed", "")]


def test_a_failure_that_keeps_etcd_down_is_alerted_immediately(world):
    data_lost_and_tended(world)
    world.net.clock.sleep(61)
    world.tend("c")
    lines = [one for one in world.net.nodes["c"].console.said if one.startswith("alert: ")]
    assert [one.partition(": this node was a running member")[0] for one in lines] == [
        'alert: critical: the task "local etcd" failed'
    ]


def test_a_voter_outside_the_mesh_gives_only_the_warning_etcd_stranger(world):
    formed(world)
    (cluster,) = world.etcd.births()
    cluster.members[7] = Member(7, "https://[fd00::7]:2380")
    assert told(world, *seen_from_a(world)) == [("etcd-stranger", LISTED)]
    names = [one["name"] for one in status_json(world.host("a"))["etcd"]["members"]]
    assert names == ["a", "b", "c", "fd00::7"]


def test_a_node_that_joins_during_the_check_is_not_a_stranger(world):
    """The signer's record of the cluster is newer than the list of members in the report."""
    world.mesh("ab", spare="c")
    spec, before, _ = seen_from_a(world)
    for name in "ab":
        world.etcd.guards[name] = lambda: False
    world.join("c", world.invite("a"))
    world.settle()
    _, _, etcd = seen_from_a(world)
    assert len(etcd.known.members) == 3
    assert "etcd-stranger" not in dict(told(world, spec, before, etcd))


def test_a_voter_behind_a_path_with_a_small_mtu_gives_only_the_warning_path_mtu(world):
    formed(world)
    cli.collect_status(world.host("a"))
    world.net.narrow("a", "c")
    world.net.nodes["c"].units.stop("etcd.service")
    world.etcd.settle()
    assert told(world, *seen_from_a(world)) == [("path-mtu", SPARE)]


def test_a_wait_for_the_operator_gives_one_warning_with_reason_and_hint(world):
    formed(world)
    spec, seen, etcd = seen_from_a(world)
    waiting = Waiting(
        what="the local etcd", waiting_for="the operator", why="it is odd", remedy="fix it"
    )
    waits = replace(etcd, waiting=(waiting,))
    (one,) = status_warnings.warnings(spec, seen, waits, world.net.clock.now())
    assert one.text == "the local etcd is waiting for the operator: it is odd"
    assert one.remedy == "fix it"
    now = world.net.clock.now()
    failure = Failure(
        code="odd", subject="etcd", text="it is odd", remedy="fix it", since=now, last=now
    )
    assert told(world, spec, seen, replace(waits, failures=(failure,), obstacle=failure.code)) == [
        ("etcd-failed", "")
    ]
