"""The status reports an operator's manual changes to etcd, and the tend does no harm."""

import errno

import pytest

from keel.cli import status
from keel.mesh.etcd.cluster import member_removal
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.etcd.local import plan as local_plan, service as local_etcd
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.ports import UnitRuns
from keel.results.errors import DiskTrouble, Refused
from keel.results.outcome import Done
from tests.fakes.etcd import UNIT, Member
from tests.flow.arranged import given
from tests.flow.faults.full_disk import GROWS
from tests.flow.growing import FOUNDERS, grow, off, the_cluster, three_voters
from tests.flow.held import status_json, warned
from tests.raises import raises

world = given(three_voters)
KEELS_FILE = ("/etc/etcd/keel/etcd.env", False)


def warning_texts(world, name, code):
    found = warned(world, name)
    return [f"{one['text']}; {one['remedy']}" for one in found if one["code"] == code]


def status_text(world, name):
    return status.status.run(world.host(name), check=False, long=True).text


def added(url, *, learner):
    """Return an action like `etcdctl member add`, for a member that is not in the mesh."""

    def act(world):
        the_cluster(world).members[0x99] = Member(0x99, url, learner=learner)

    return act


def own(world, name):
    address = world.loaded(name).address.compressed
    return next(m for m in the_cluster(world).members.values() if f"[{address}]" in m.peer_url)


def moved(world):
    """Change c's peer URL, as `etcdctl member update` does."""
    own(world, "c").peer_url = "https://c.example:2380"


STRANGERS = {
    "a learner elsewhere": (added("http://10.1.2.3:2380", learner=True), "99"),
    "a learner by name": (added("https://example.com:2380", learner=True), "99"),
    "a learner without URLs": (added("", learner=True), "99"),
    "a voter on another net": (added("https://[fd00::99]:2380", learner=False), "fd00::99. "),
    "a member's new address": (moved, "keel-"),
}


@pytest.mark.parametrize("how", STRANGERS)
def test_a_member_that_keel_did_not_add_is_named_with_the_command_that_removes_it(world, how):
    act, shown_as = STRANGERS[how]
    assert warning_texts(world, "a", "etcd-stranger") == []
    act(world)
    world.timers(*FOUNDERS, seconds=10.0)
    for name in FOUNDERS:
        (text,) = warning_texts(world, name, "etcd-stranger")
        assert f"not in the mesh: {shown_as}" in text
        assert "etcdctl member remove" in text
    assert len(world.etcd.births()) == 1
    assert set("ab") <= set(world.etcd.processes)


@pytest.mark.simulated_hours
def test_a_member_with_a_full_disk_does_not_advise_removing_a_new_voter(world):
    """b can append to its files, but cannot store new roster records."""
    victim = world.net.nodes["b"]

    def is_full(step):
        return errno.ENOSPC if step.name in GROWS and "/mesh/roster" in str(step.path) else None

    victim.disk.refuse = is_full
    world.join("d", world.invite("a"))
    grow(world, *"abcd")
    assert "d" not in {one.display for one in world.loaded("b").view.members}
    assert warning_texts(world, "b", "etcd-stranger") == []
    (told,) = warning_texts(world, "b", "etcd-unknown-here")
    assert "member remove" not in told
    assert "This node cannot check whether etcd is serving on that member" in told
    with pytest.raises(DiskTrouble) as trouble:
        world.sync("b")
    assert "free some disk space" in trouble.value.remedy()
    victim.disk.refuse = lambda _: None
    world.sync("b")
    assert warning_texts(world, "b", "etcd-unknown-here") == []


def test_no_stranger_is_reported_while_a_member_is_offline(world):
    added("https://[fd00::99]:2380", learner=False)(world)
    assert warning_texts(world, "a", "etcd-stranger")
    off(world, "c")
    assert warning_texts(world, "a", "etcd-stranger") == []
    assert warning_texts(world, "a", "etcd-unknown-here")


def test_a_joining_learner_is_not_reported_as_a_stranger(world):
    world.join("d", world.invite("a"))
    world.tend("a")
    assert any(one.learner for one in the_cluster(world).members.values())
    assert [warning_texts(world, name, "etcd-stranger") for name in FOUNDERS] == [[], [], []]


def test_a_voter_that_was_removed_manually_reports_that_and_is_not_started_again(world):
    members = the_cluster(world).members
    del members[own(world, "c").id]
    world.timers(*FOUNDERS, seconds=20.0, rounds=2)
    assert warning_texts(world, "c", "etcd-removed")
    codes = {one.code for one in files.load_failures(world.host("c")).entries}
    assert codes == {"etcd-member-removed"}
    assert "c" not in world.etcd.processes


def test_user_authentication_is_reported_and_not_mistaken_for_an_outage(world):
    world.etcd.users = True
    world.timers(*FOUNDERS)
    for name in FOUNDERS:
        found = status_json(world.host(name))
        (warning,) = as_rows(found["warnings"])
        assert warning["code"] == "etcd-auth"
        assert "auth disable" in warning["remedy"]
        assert local_plan.A_LEADER not in status_text(world, name)
    (waiting,) = local_etcd.plan(State(world.host("c"), world.loaded("c"), world.spec("c"))).waiting
    assert waiting == local_plan.AUTH_REQUIRED
    world.etcd.users = False
    world.timers(*FOUNDERS)
    assert [warned(world, name) for name in FOUNDERS] == [[], [], []]


def test_a_removal_reports_user_authentication_and_blames_no_voter(world):
    world.etcd.users = True
    with raises(Refused, "removal-etcd-auth") as refused:
        world.remove("a", "c")
    assert "auth disable" in refused.value.remedy()
    assert isinstance(
        world.remove("a", "c", typed="c", consent=Override(without_quorum=True)), Done
    )
    (waiting,) = member_removal.drop_removed_members(
        State(world.host("a"), world.loaded("a"))
    ).waiting
    assert waiting.why == local_plan.AUTH_REQUIRED.why
    world.etcd.users = False
    world.timers("a", "b")
    assert len(the_cluster(world).members) == 2


def test_an_etcd_that_was_stopped_or_disabled_is_started_and_enabled_again(world):
    units = world.net.nodes["c"].units
    units.stop(UNIT)
    units.disable(UNIT)
    world.timers(*FOUNDERS)
    assert (units.unit(UNIT).active, units.unit(UNIT).enabled) == (True, True)
    assert status_json(world.host("c"))["warnings"] == []


@pytest.mark.parametrize("runtime", [False, True], ids=["permanently", "until the next boot"])
@pytest.mark.simulated_hours
def test_a_masked_etcd_stays_down_and_the_hint_says_how_to_start_it(world, runtime):
    unit = world.net.nodes["c"].units.unit(UNIT)
    world.net.nodes["c"].units.stop(UNIT)
    unit.masked, unit.until_boot = True, runtime
    world.timers(*FOUNDERS, rounds=2)
    assert "c" not in world.etcd.processes
    (text,) = warning_texts(world, "c", "etcd-down")
    assert "masked" in text
    assert "systemctl unmask etcd" in text
    assert files.load_failures(world.host("c")).entries == ()
    assert warning_texts(world, "a", "etcd-voter-silent")
    unit.masked = unit.until_boot = False
    world.timers(*FOUNDERS)
    assert [warned(world, name) for name in FOUNDERS] == [[], [], []]


def test_a_crashing_etcd_is_not_reported_as_waiting_for_a_leader(world):
    world.net.nodes["c"].units.stop(UNIT)
    world.etcd.guards["c"] = lambda: False
    world.timers(*FOUNDERS)
    (text,) = warning_texts(world, "c", "etcd-down")
    assert "it exits after every start" in text
    assert "journalctl -u etcd" in text
    assert "`keel mesh etcd recover" in text
    assert local_plan.A_LEADER not in status_text(world, "c")


def without_the_guard(world):
    """Remove keel's drop-in on c, as `systemctl revert etcd` does, and restart etcd."""
    node = world.net.nodes["c"]
    node.paths.etcd_drop_in.unlink()
    guard = world.etcd.guards["c"]
    world.etcd.guards["c"] = lambda: True
    node.units.restart(UNIT)
    return guard


@pytest.mark.simulated_hours
def test_an_etcd_that_was_started_without_the_guard_is_reported_and_not_restarted(world):
    guard = without_the_guard(world)
    (text,) = warning_texts(world, "c", "etcd-unguarded")
    assert "`keel mesh etcd tend`" in text  # keel's drop-in must be restored first.
    starts = world.net.nodes["c"].units.unit(UNIT).starts
    world.timers(*FOUNDERS, rounds=2)
    assert world.net.nodes["c"].paths.etcd_drop_in.exists()
    assert world.net.nodes["c"].units.unit(UNIT).starts == starts
    (text,) = warning_texts(world, "c", "etcd-unguarded")
    assert text.endswith("`systemctl restart etcd`")
    step = world.tend_step("c", "etcd")
    assert "without keel's checks" in step.text
    world.etcd.guards["c"] = guard
    world.net.nodes["c"].units.restart(UNIT)
    world.timers(*FOUNDERS)
    assert [warned(world, name) for name in FOUNDERS] == [[], [], []]


@pytest.mark.simulated_hours
def test_a_changed_unit_is_reported_and_not_started(world):
    unit = world.net.nodes["c"].units.unit(UNIT)
    unit.runs = UnitRuns(start="{ path=/opt/etcd ; argv[]=/opt/etcd ; }")
    world.timers(*FOUNDERS)
    (text,) = warning_texts(world, "c", "etcd-unit-changed")
    assert "the program /opt/etcd instead of /usr/bin/etcd" in text
    assert "systemctl cat etcd" in text
    world.net.nodes["c"].units.stop(UNIT)
    starts = unit.starts
    world.timers(*FOUNDERS)
    assert unit.starts == starts
    assert warning_texts(world, "c", "etcd-unit-changed")
    assert warning_texts(world, "c", "etcd-down") == []
    unit.runs = UnitRuns()
    world.timers(*FOUNDERS)
    assert [warned(world, name) for name in FOUNDERS] == [[], [], []]


def test_a_setting_that_has_no_effect_is_reported(world):
    unit = world.net.nodes["c"].units.unit(UNIT)
    environment = "ETCD_NAME=c ETCD_HEARTBEAT_INTERVAL=1000"
    unit.runs = UnitRuns(environment=environment, environment_files=(KEELS_FILE,))
    (text,) = warning_texts(world, "c", "etcd-setting-ignored")
    assert text.startswith("the setting ETCD_HEARTBEAT_INTERVAL=1000 in etcd.service has no effect")
    assert len(as_rows(status_json(world.host("c"))["warnings"])) == 1


def test_a_setting_in_debians_file_is_reported_without_its_value(world):
    file = world.host("c").paths.etcd_defaults
    file.parent.mkdir(exist_ok=True)
    file.write_text("## Use environment to override, for example: ETCD_NAME=default\n#A=b\n")
    assert warned(world, "c") == []
    file.write_text(f"{file.read_text()} ETCD_AUTH_TOKEN=secret\r\nGOGC=50\n")
    (text,) = warning_texts(world, "c", "etcd-setting-ignored")
    assert text.startswith("/etc/default/etcd sets ETCD_AUTH_TOKEN and 1 more, but")
    assert "secret" not in text


def load_debians_file(world, content, pattern="/etc/default/etcd"):
    file = world.host("c").paths.etcd_defaults
    file.parent.mkdir(exist_ok=True)
    file.write_text(content)
    unit = world.net.nodes["c"].units.unit(UNIT)
    unit.runs = UnitRuns(environment_files=(KEELS_FILE, (pattern, True)))


@pytest.mark.parametrize(
    "pattern", ["/etc/default/etcd", "/etc/*/etc?", "/etc/keel/../default/etcd"]
)
def test_debians_file_is_not_reported_if_a_drop_in_loads_it(world, pattern):
    load_debians_file(world, "GOGC=50\n", pattern)
    assert warned(world, "c") == []


def test_a_harmful_setting_in_a_loaded_file_is_reported_before_the_next_start(world):
    load_debians_file(world, "ETCD_ENABLE_V2=true\n")
    (text,) = warning_texts(world, "c", "etcd-unit-changed")
    assert "ETCD_ENABLE_V2" in text


def test_keels_threshold_for_slow_requests_gives_way_to_a_flag(world):
    drop_in = world.host("c").paths.etcd_drop_in
    assert "Environment=ETCD_EXPERIMENTAL_WARNING_APPLY_DURATION=3s\n" in drop_in.read_text()
    load_debians_file(world, "DAEMON_ARGS=--experimental-warning-apply-duration=1s\n")
    world.tend("c")
    assert "WARNING_APPLY_DURATION" not in drop_in.read_text()
    assert "LogFilterPatterns=" in drop_in.read_text()


def as_rows(value):
    assert isinstance(value, list)
    return value


def test_a_mask_is_reported_while_etcd_is_still_running(world):
    world.net.nodes["c"].units.unit(UNIT).masked = True
    world.timers(*FOUNDERS)
    assert "c" in world.etcd.processes
    (text,) = warning_texts(world, "c", "etcd-waits")
    assert "the start of etcd is waiting for the operator" in text
