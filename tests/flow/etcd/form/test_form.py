"""`keel mesh etcd form` on whole nodes: formed by hand, each refusal, two at once."""

from collections.abc import Callable
from datetime import timedelta

import pytest

from keel.errors import Exit, LockHeld, PeerError, Refused
from keel.mesh.channel import rpc
from keel.mesh.channel.exchange import ETCD_PATH
from keel.mesh.etcd.form.form_plan import Action
from keel.mesh.etcdmsg import Ask, Grant, TakeGrant
from keel.mesh.etcdmsg.formmessages import (
    ENROLLED,
    ENROLMENT,
    RESERVE,
    EnrolledAnswer,
    EnrolmentAnswer,
    Reserve,
    ReserveAnswer,
)
from keel.mesh.etcdstate import Stage, Wanted, files, reservationfile
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.outcome import Done, Incomplete, Plan
from tests.cases import cases
from tests.flow.etcd.form.form_kit import without_root
from tests.flow.world import World
from tests.raises import raises
from tests.records import replace

pytestmark = pytest.mark.lives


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
    """The whole disk of a node, but for what every message that comes leaves behind."""
    root = world.net.nodes[name].root
    return {
        str(path.relative_to(root)): path.read_bytes()
        for path in sorted(root.rglob("*"))
        if path.is_file() and root / "run" not in path.parents
    }


def refuses(world, name, *without):
    """Both the dry run and the real one, with the same words, and no file is another anywhere."""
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


def test_a_mesh_without_a_root_gets_none_by_itself(tmp_path):
    world = without_root(tmp_path)
    world.create("a")
    world.timers()
    for name in "abc":
        assert files.load_roots(world.host(name)) == ()
        assert signer_of(State(world.host(name), world.loaded(name))) is None


def test_it_forms_on_a_mesh_without_a_root(tmp_path):
    world = without_root(tmp_path)
    outcome = world.form("a")
    assert isinstance(outcome, Done)
    assert "etcd/root g1 created" in outcome.changed
    world.rest("a", "b", "c")
    one_cluster(world, "abc")
    for name in "abc":
        assert reservationfile.load(world.host(name)) is None
    world.tends("abc")  # the client ports' certificates
    again = world.form("a")
    assert isinstance(again, Done)
    assert again.changed == ()


def test_whoever_became_capable_later_is_enrolled_by_the_signer(world):
    """A root since the beginning; the members could not run etcd when they joined."""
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
    """Whom the order of address leaves over for the line."""
    return max(names, key=lambda name: world.loaded(name).address)


def test_a_silent_one_is_left_out_by_name_and_comes_later(tmp_path):
    world = without_root(tmp_path, "abcd")
    world.net.nodes["d"].power_off()
    assert refuses(world, "a").rule == "form-silent"
    world.net.nodes["a"].console.waited.clear()
    assert isinstance(world.form("a", "d"), Done)
    asked = [one for one in world.net.nodes["a"].console.waited if one.startswith("asking")]
    assert asked == ["asking b, c, d"]  # each silence costs its full time
    world.rest("a", "b", "c")
    one_cluster(world, "abc")
    world.boot("d")
    world.settle()
    world.timers(seconds=30, rounds=2)
    assert signer_of(State(world.host("d"), world.loaded("d"))) == world.loaded("a").key
    assert files.load_intermediate(world.host("d")) is not None


def test_formed_again_before_a_pass_noted_the_leader_it_waits_for_nobody_who_is_silent(tmp_path):
    """As after the bootstrap: it was formed without d, and is a cluster now."""
    world = without_root(tmp_path, "abcd")
    world.net.nodes["d"].power_off()
    world.form("a", "d")
    world.rest("a", "b", "c")
    world.tends("abc")  # the client ports' certificates
    host = world.host("a")
    starting = replace(files.load_cluster(host), stage=Stage.STARTING)
    host.save(host.paths.etcd_cluster, starting)
    noted = "etcd runs here as a member of the cluster"
    assert world.form("a") == Done(value=Plan(), changed=(noted,))
    assert world.form("a") == Done(value=Plan(), changed=())


# --- refusals, each by its own reason


def not_trusted(world):
    """b is no trust root of a and c: a invited them."""
    return "b"


def silent(world):
    world.net.nodes["c"].power_off()
    return "a"


def reserved_for_b(world, name="a"):
    all_trust(world, "abc")
    with store.locked(world.host(name)):
        reservationfile.reserve(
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
def test_it_refuses_by_its_own_reason_and_changes_nothing(state, tmp_path):
    arrange, rule = STATES[state]
    world = without_root(tmp_path)
    name = arrange(world)
    assert refuses(world, name).rule == rule


def test_a_refused_reservation_releases_all_and_names_who_refused(tmp_path):
    world = without_root(tmp_path)
    name = reserved_for_b(world, "c")
    with raises(Refused, "reserve-taken") as refused:
        world.form(name)
    assert refused.value.text.startswith("c: it is reserved for b")
    assert reservationfile.load(world.host("a")) is None
    assert reservationfile.load(world.host("b")) is None
    assert State(world.host("a")).authority is None


def test_one_that_falls_silent_while_it_reserves_refuses_by_name(tmp_path):
    world = without_root(tmp_path)
    last = _last_of(world, "bc")
    world.net.lose("reply", source="a", target=last, path=ETCD_PATH, skip=1)  # not the probe's
    with raises(Refused, "form-silent") as refused:
        world.form("a")
    assert f"--without {last}" in refused.value.remedy()
    for each in "abc":
        assert reservationfile.load(world.host(each)) is None


# --- two at once


def test_of_two_at_once_one_wins_and_the_other_leaves_nothing(tmp_path):
    """b begins while a has just reserved itself and the first of the others."""
    world = without_root(tmp_path)
    all_trust(world, "abc")
    world.timers()
    fought: list[Refused] = []
    meets = {"on": True}
    console = world.net.nodes["a"].console
    lines = console.waiting

    def b_forms(text):
        lines(text)
        if text.startswith("reserving") and meets["on"]:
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


def test_a_root_that_nobody_took_yields_to_the_one_that_won(tmp_path):
    """a was cut off with its root made and not told; b, left alone with c and d, formed."""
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
    assert reservationfile.load(world.host("a")) is None
    (aside,) = world.host("a").files.names(world.host("a").paths.left)
    assert "roots" in world.host("a").files.names(world.host("a").paths.left / aside)
    world.timers(seconds=30, rounds=2)
    assert signer_of(State(world.host("a"), world.loaded("a"))) == world.loaded("b").key
    assert files.load_intermediate(world.host("a")) is not None


# --- interruptions


@cases(
    "answers, failing",
    {
        "asked for its request": (2, "c"),
        "given its grant": (3, "c"),
        "every one given its grant": (3, "bc"),
    },
)
def test_an_enrolment_that_fails_is_named_and_no_record_leaves(answers, failing, tmp_path):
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
    """A node that answers so many messages of the etcd cluster's, and then no more."""
    answered = 0

    def handler(path, source, body):
        nonlocal answered
        answered += path == ETCD_PATH
        if answered > answers and path == ETCD_PATH:
            raise PeerError("it", "timeout", "gone")
        return original(path, source, body)

    return handler


class Busy:
    """The locks of a node on which another pass takes the tend's lock right after the form."""

    def __init__(self, locks):
        self._locks = locks
        self._asked = 0

    def hold(self, path, *, what, wait_seconds=0.0):
        self._asked += path.name == "tend.lock"
        if self._asked == 2:
            raise LockHeld(1, "the tend")
        return self._locks.hold(path, what=what, wait_seconds=wait_seconds)


def test_a_pass_of_the_tend_that_runs_already_gives_the_bootstrap(tmp_path):
    world = without_root(tmp_path)
    node = world.net.nodes["a"]
    locks = node.locks
    node.locks = Busy(locks)  # type: ignore[assignment]
    outcome = world.form("a")
    assert isinstance(outcome, Done)
    node.locks = locks
    world.rest("a", "b", "c")
    one_cluster(world, "abc")


def test_on_a_formed_cluster_the_ready_get_in_line_while_a_voter_is_down(tmp_path):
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
    planned = world.plan_form("a")  # etcd is silent: the record says who is in it
    assert [one.what for one in planned.waiting] == [f"the place of {later}"]


def test_the_timers_go_on_with_a_form_that_was_cut_off_once_its_root_was_told(tmp_path):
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
    """b asks c, of which it is no trust root."""
    node = world.loaded("b")
    member = node.view.by_key(world.loaded("c").key)
    assert member is not None
    return rpc.call(world.host("b"), node, member, kind, body, answer).body


def test_no_member_is_enrolled_by_a_node_that_is_no_trust_root_or_has_not_reserved_it(tmp_path):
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
    assert reservationfile.load(world.host("c")) is None


@cases(
    "at",
    {
        "no CRL": "etcd/.crl.der",
        "no statement": "etcd/.holder",
        "not told": "mesh/roster/.",
    },
)
def test_a_root_that_was_cut_off_before_it_was_told_waits_for_the_command(tmp_path, at):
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
    assert "`keel mesh etcd form` was cut off" in step.text
    assert host.files.read(host.paths.etcd_crl) == signed
    assert files.load_intermediate(host) is None
    assert isinstance(world.form("a"), Done)
    world.rest("a", "b", "c")
    one_cluster(world, "abc")


def one_came_back(scratch):
    """c booted, and its first sync has not run."""
    world = without_root(scratch)
    all_trust(world, "abc")
    world.timers()
    world.net.nodes["c"].power_off()
    world.boot("c")
    world.kicks.clear()
    return world


def test_a_member_that_came_back_just_now_has_to_hear_the_others_first(tmp_path):
    world = one_came_back(tmp_path)
    with raises(Refused, "form-silent") as refused:
        world.form("a")
    assert refused.value.summary().startswith("c: it was away and asks the others first")
    world.settle()
    world.sync("c")
    assert isinstance(world.form("a"), Done)
