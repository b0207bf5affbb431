"""`keel mesh etcd form`: success, refusals, concurrent runs and interruptions."""

from collections.abc import Callable
from datetime import timedelta

import pytest

from keel.mesh.channel import rpc
from keel.mesh.channel.exchange import ETCD_PATH
from keel.mesh.etcd.ca import enrol
from keel.mesh.etcd_form.form_plan import Action
from keel.mesh.etcdmsg import Ask, Grant, TakeGrant
from keel.mesh.etcdmsg.form_messages import (
    ENROLLED,
    ENROLMENT,
    RESERVE,
    EnrolledAnswer,
    EnrolmentAnswer,
    Reserve,
    ReserveAnswer,
)
from keel.mesh.etcdstate import Stage, Wanted, files, reservation_file
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.results.errors import Exit, LockHeld, PeerError, Refused
from keel.results.outcome import Done, Incomplete, Plan
from keel.values.record_types import replace
from tests.cases import cases
from tests.flow.etcd.form.form_kit import without_root
from tests.flow.world import World
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours


def all_trust(world, names):
    for name in names:
        for whom in names:
            if whom != name:
                world.trust(name, whom)


def one_cluster(world, names):
    (cluster,) = world.etcd.births()
    assert {one.name for one in cluster.members.values()} == {
        f"keel-{world.loaded(name).address.packed.hex()}" for name in names
    }
    assert world.formed(names)


def disk_files(world, name):
    """Return the node's files, except those in /run, which every received message changes."""
    root = world.net.nodes[name].root
    return {
        str(path.relative_to(root)): path.read_bytes()
        for path in sorted(root.rglob("*"))
        if path.is_file() and root / "run" not in path.parents
    }


def refuses(world, name, *without):
    """Assert that the dry run and the real run give the same refusal, and change no file."""
    before = {each: disk_files(world, each) for each in world.net.nodes}
    with pytest.raises(Refused) as planned:
        world.plan_form(name, *without)
    with pytest.raises(Refused) as refused:
        world.form(name, *without)
    assert (planned.value.rule, planned.value.text) == (refused.value.rule, refused.value.text)
    assert refused.value.exit is Exit.REFUSED
    assert {each: disk_files(world, each) for each in world.net.nodes} == before
    return refused.value


# --- forming


def test_a_mesh_without_a_root_gets_no_root_automatically(tmp_path):
    world = without_root(tmp_path)
    world.create("a")
    world.timers()
    for name in "abc":
        assert files.load_roots(world.host(name)) == ()
        assert signer_of(State(world.host(name), world.loaded(name))) is None


def test_form_creates_the_root_and_the_cluster(tmp_path):
    world = without_root(tmp_path)
    outcome = world.form("a")
    assert isinstance(outcome, Done)
    assert "etcd/root g1 created" in outcome.changed
    world.rest("a", "b", "c")
    one_cluster(world, "abc")
    for name in "abc":
        assert reservation_file.load(world.host(name)) is None
    world.tends("abc")  # These passes install the client ports' certificates.
    again = world.form("a")
    assert isinstance(again, Done)
    assert again.changed == ()


def test_a_refusal_after_the_root_was_created_reports_unfinished_work(tmp_path, monkeypatch):
    def refuse(*_):
        raise Refused("grant-root", "the grant names another root", "run the command again")

    world = without_root(tmp_path)
    with monkeypatch.context() as broken:
        broken.setattr(enrol, "grant_self", refuse)
        with pytest.raises(Refused) as caught:
            world.form("a")
    assert caught.value.exit is Exit.INCOMPLETE
    assert isinstance(world.form("a"), Done)


def test_the_signer_enrols_members_that_could_not_run_etcd_when_they_joined(world):
    """The mesh has had a root from the start, but b and c could not run etcd when they joined."""
    world.node("a")
    world.create("a")
    for name in "bc":
        world.admit(name, mode="cloud")
        world.make_capable(name)
    plan = world.plan_form("a")
    assert [step.action for step in plan.steps] == [*[Action.ENROL] * 2, Action.BOOTSTRAP]
    assert isinstance(world.form("a"), Done)
    world.rest("a", "b", "c")
    one_cluster(world, "abc")


def _last_of(world, names):
    """Return the node with the highest address, which `form` handles last."""
    return max(names, key=lambda name: world.loaded(name).address)


def test_an_offline_member_is_left_out_and_gets_its_certificate_later(tmp_path):
    world = without_root(tmp_path, "abcd")
    world.net.nodes["d"].power_off()
    assert refuses(world, "a").rule == "form-silent"
    world.net.nodes["a"].console.waited.clear()
    assert isinstance(world.form("a", "d"), Done)
    # The members are queried only once, because each query of d takes the full timeout.
    asked = [one for one in world.net.nodes["a"].console.waited if one.startswith("Checking")]
    assert asked == ["Checking members: waiting for b, c, d"]
    world.rest("a", "b", "c")
    one_cluster(world, "abc")
    world.boot("d")
    world.settle()
    world.timers(seconds=30, rounds=2)
    assert signer_of(State(world.host("d"), world.loaded("d"))) == world.loaded("a").key
    assert files.load_intermediate(world.host("d")) is not None


def test_a_second_run_does_not_wait_for_an_offline_member_once_etcd_has_a_leader(tmp_path):
    """The cluster was formed without d and has a leader, but no pass has recorded that yet."""
    world = without_root(tmp_path, "abcd")
    world.net.nodes["d"].power_off()
    world.form("a", "d")
    world.rest("a", "b", "c")
    world.tends("abc")  # These passes install the client ports' certificates.
    host = world.host("a")
    starting = replace(files.load_cluster(host), stage=Stage.STARTING)
    host.save(host.paths.etcd_cluster, starting)
    noted = "etcd is running as a member of the cluster"
    assert world.form("a") == Done(value=Plan(), changed=(noted,))
    assert world.form("a") == Done(value=Plan(), changed=())


# --- refusals


def not_trusted(world):
    """c has only its inviter a as a trust root, and not b."""
    return "b"


def silent(world):
    world.net.nodes["c"].power_off()
    return "a"


def reserved_for_b(world, name="a"):
    all_trust(world, "abc")
    with store.locked(world.host(name)):
        reservation_file.reserve(
            world.host(name), world.spec(name), world.loaded(name), world.loaded("b").key
        )
    return "a"


def clock_wrong(world):
    world.net.nodes["a"].clock.wrong_by = timedelta(seconds=2000)
    world.sync("a")
    return "a"


STATES: dict[str, tuple[Callable[[World], str], str]] = {
    "not a trust root": (not_trusted, "form-not-trusted"),
    "silent": (silent, "form-silent"),
    "reserved for another": (reserved_for_b, "form-reserved"),
    "the clock": (clock_wrong, "clock-off"),
}


@pytest.mark.parametrize("state", STATES)
def test_each_refusal_has_its_own_rule_and_changes_nothing(state, tmp_path):
    arrange, rule = STATES[state]
    world = without_root(tmp_path)
    name = arrange(world)
    assert refuses(world, name).rule == rule


def test_a_refused_reservation_releases_all_members_and_names_the_member(tmp_path):
    world = without_root(tmp_path)
    name = reserved_for_b(world, "c")
    with raises(Refused, "reserve-taken") as refused:
        world.form(name)
    assert refused.value.text.startswith("cannot form the cluster with c: b is already forming")
    assert reservation_file.load(world.host("a")) is None
    assert reservation_file.load(world.host("b")) is None
    assert State(world.host("a")).authority is None


@pytest.mark.parametrize(("names", "enough_remain"), [("abc", False), ("abcd", True)])
def test_a_member_that_stops_responding_during_the_reservations_is_named(
    tmp_path, names, enough_remain
):
    world = without_root(tmp_path, names)
    last = _last_of(world, names[1:])
    world.net.lose("reply", source="a", target=last, path=ETCD_PATH, skip=1)  # Skip the probe.
    with raises(Refused, "form-silent") as refused:
        world.form("a")
    assert f"when {last} responds" in refused.value.remedy()
    assert (f"--without {last}" in refused.value.remedy()) == enough_remain
    for each in names:
        assert reservation_file.load(world.host(each)) is None


# --- concurrent runs


def test_only_one_of_two_concurrent_runs_forms_the_cluster(tmp_path):
    """b runs the command after a has made its plan, and before a's first reservation."""
    world = without_root(tmp_path)
    all_trust(world, "abc")
    world.timers()
    fought: list[Refused] = []
    meets = {"on": True}
    console = world.net.nodes["a"].console
    lines = console.waiting

    def b_forms(text):
        lines(text)
        if text.startswith("Reserving") and meets["on"]:
            meets["on"] = False
            try:
                world.form("b")
            except Refused as refused:
                fought.append(refused)

    console.waiting = b_forms  # type: ignore[method-assign]
    try:
        world.form("a")
    except Refused as refused:
        fought.append(refused)
    world.rest("a", "b", "c")
    assert len(fought) == 1
    one_cluster(world, "abc")
    signers = {signer_of(State(world.host(name), world.loaded(name))) for name in "abc"}
    assert len(signers) == 1


def test_an_unused_root_is_moved_aside_after_another_node_has_formed_the_cluster(tmp_path):
    """a goes offline right after it has created its root. b forms the cluster with c and d."""
    world = without_root(tmp_path, "abcd")
    all_trust(world, "abcd")
    world.timers()
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("start keel-mesh-sync")
    assert node.dies(lambda: world.form("a"))
    node.power_off()
    world.net.clock.sleep(700)
    assert isinstance(world.form("b", "a"), Done)
    world.rest("b", "c", "d")
    world.boot("a")
    world.kicks.clear()
    with raises(Refused, "form-lost"):
        world.form("a")
    assert State(world.host("a")).authority is None
    assert reservation_file.load(world.host("a")) is None
    (aside,) = world.host("a").files.names(world.host("a").paths.left)
    assert "roots" in world.host("a").files.names(world.host("a").paths.left / aside)
    world.timers(seconds=30, rounds=2)
    assert signer_of(State(world.host("a"), world.loaded("a"))) == world.loaded("b").key
    assert files.load_intermediate(world.host("a")) is not None


# --- interruptions


@cases(
    "answers, failing",
    {
        "at the certificate request": (2, "c"),
        "at the grant": (3, "c"),
        "at every grant": (3, "bc"),
    },
)
def test_a_failed_enrolment_names_the_member_and_starts_no_bootstrap(answers, failing, tmp_path):
    world = without_root(tmp_path)
    originals = {name: world.net.nodes[name].handler for name in failing}
    for name in failing:
        world.net.nodes[name].handler = silent_after(answers, originals[name])
    outcome = world.form("a")
    assert isinstance(outcome, Incomplete)
    assert sorted(text.partition(":")[0] for text in outcome.missing) == [*failing]
    world.tend("a")
    assert world.etcd.births() == []
    assert files.load_bootstrap_log(world.host("a")).formations == ()
    for name in failing:
        world.net.nodes[name].handler = originals[name]
    assert isinstance(world.form("a"), Done)
    world.rest("a", "b", "c")
    one_cluster(world, "abc")


def silent_after(answers, original):
    """Return a handler that responds to only the first `answers` messages about etcd."""
    answered = 0

    def handler(path, source, body):
        nonlocal answered
        answered += path == ETCD_PATH
        if answered > answers and path == ETCD_PATH:
            raise PeerError("it", "timeout", "gone")
        return original(path, source, body)

    return handler


class Busy:
    """The locks of a node on which a pass takes the tend's lock as soon as `form` releases it."""

    def __init__(self, locks):
        self._locks = locks
        self._asked = 0

    def hold(self, path, *, what, wait_seconds=0.0):
        self._asked += path.name == "tend.lock"
        if self._asked == 2:
            raise LockHeld(1, "the tend")
        return self._locks.hold(path, what=what, wait_seconds=wait_seconds)


def test_a_concurrent_pass_of_the_tend_makes_the_bootstrap(tmp_path):
    world = without_root(tmp_path)
    node = world.net.nodes["a"]
    locks = node.locks
    node.locks = Busy(locks)  # type: ignore[assignment]
    outcome = world.form("a")
    assert isinstance(outcome, Done)
    node.locks = locks
    world.rest("a", "b", "c")
    one_cluster(world, "abc")


def test_form_queues_ready_members_for_an_existing_cluster_while_a_voter_is_down(tmp_path):
    world = without_root(tmp_path, "abcd")
    later = _last_of(world, "bcd")
    founders = "".join(name for name in "abcd" if name != later)
    world.etcd.guards[later] = lambda: False
    world.form("a")
    world.settle()
    for _ in range(6):
        if world.formed(founders):
            break
        for name in founders:
            world.tend(name)
        world.net.clock.sleep(5)
    host = world.host("a")
    (cluster,) = world.etcd.births()
    for number, member in list(cluster.members.items()):
        if member.learner:
            del cluster.members[number]
    world.net.nodes[founders[1]].units.stop("etcd.service")
    host.files.remove(host.paths.etcd_queue)
    assert [(s.action, s.subject) for s in world.plan_form("a").steps] == [("queue-learner", later)]
    assert isinstance(world.form("a"), Done)
    assert not world.plan_form("a").steps
    line = [q.subject for q in files.load_queue(host).entries if q.what is Wanted.LEARNER]
    assert line == [world.loaded(later).key]
    world.net.nodes["a"].units.stop("etcd.service")
    planned = world.plan_form("a")  # etcd is down, so the cluster record gives the members.
    assert [one.what for one in planned.waiting] == [f"the addition of {later} to etcd"]


def test_the_timers_complete_a_form_that_was_killed_after_publishing_its_root(tmp_path):
    world = without_root(tmp_path)
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("start keel-mesh-sync")
    assert node.dies(lambda: world.form("a"))
    node.new_life()
    world.timers(seconds=60, rounds=4)
    world.rest("a", "b", "c")
    one_cluster(world, "abc")


# --- the handlers


def ask(world, kind, body, answer):
    """Send a request from b to c. At first, b is not a trust root of c."""
    node = world.loaded("b")
    member = node.view.by_key(world.loaded("c").key)
    assert member is not None
    return rpc.call(world.host("b"), node, member, kind, body, answer).body


def test_only_a_trust_root_that_has_reserved_a_member_can_enrol_that_member(tmp_path):
    world = without_root(tmp_path)

    def refused(kind, body, answer):
        with pytest.raises(PeerError) as caught:
            ask(world, kind, body, answer)
        return caught.value.reason

    assert refused(RESERVE, Reserve(), ReserveAnswer) == "reserve-not-trusted"
    assert refused(ENROLMENT, Ask(), EnrolmentAnswer) == "form-not-obeyed"
    world.trust("c", "b")
    assert refused(ENROLMENT, Ask(), EnrolmentAnswer) == "form-not-reserved"
    c = world.loaded("c")
    grant = Grant(
        mesh=c.mesh,
        address=c.address,
        ed25519=c.key,
        intermediate=b"",
        roots=(),
        crl=b"",
        holder=b"",
    )
    assert refused(ENROLLED, TakeGrant(grant=grant), EnrolledAnswer) == "form-not-reserved"
    ask(world, RESERVE, Reserve(), ReserveAnswer)
    assert isinstance(ask(world, ENROLMENT, Ask(), EnrolmentAnswer), EnrolmentAnswer)
    ask(world, RESERVE, Reserve(release=True), ReserveAnswer)
    assert reservation_file.load(world.host("c")) is None


@cases(
    "at",
    {
        "no CRL": "etcd/.crl.der",
        "no statement": "etcd/.holder",
        "not published": "mesh/roster/.",
    },
)
def test_an_unpublished_root_is_not_used_until_the_command_runs_again(tmp_path, at):
    world = without_root(tmp_path)
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith(f"disk create var/lib/keel/{at}")
    assert node.dies(lambda: world.form("a"))
    node.effects.crash_on = None
    host = world.host("a")
    assert State(host).authority is not None
    world.boot("a")
    world.settle()
    signed = host.files.read(host.paths.etcd_crl)
    world.timers("a")
    world.settle()
    (step,) = [one for one in world.tend("a") if one.name == "credentials"]
    assert "`keel mesh etcd form` has not finished" in step.text
    assert host.files.read(host.paths.etcd_crl) == signed
    assert files.load_intermediate(host) is None
    assert isinstance(world.form("a"), Done)
    world.rest("a", "b", "c")
    one_cluster(world, "abc")


def one_came_back(scratch):
    """c has booted, and its first sync has not run yet."""
    world = without_root(scratch)
    all_trust(world, "abc")
    world.timers()
    world.net.nodes["c"].power_off()
    world.boot("c")
    world.kicks.clear()
    return world


def test_form_is_refused_until_a_rebooted_member_has_synchronized(tmp_path):
    world = one_came_back(tmp_path)
    with raises(Refused, "form-silent") as refused:
        world.form("a")
    assert refused.value.summary().startswith(
        "cannot form the cluster: keel could not check c (the member has not synchronized"
    )
    world.settle()
    world.sync("c")
    assert isinstance(world.form("a"), Done)
