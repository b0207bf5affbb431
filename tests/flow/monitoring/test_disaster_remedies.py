"""Every row of the table of advice is reached by a real event, and keeps the table's invariants.

Each scene has the name of its row's remedy. It returns a world, and the node that sees the row.
"""

import errno
import re
import shutil
from datetime import timedelta

import pytest

from keel.formats.codec import to_json
from keel.mesh.doctor.examination import examine
from keel.mesh.etcdstate import Cluster
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SELF
from keel.mesh.monitoring.alerting import alert_watch
from keel.mesh.monitoring.deciding import status_warnings
from keel.mesh.monitoring.deciding.disaster_remedies import TABLE, row_for, with_remedy_of_table
from keel.mesh.monitoring.deciding.situation import situations
from keel.mesh.monitoring.observing.status import collect_all
from keel.mesh.monitoring.problems.problem import Origin
from keel.mesh.node import last_pass, store
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import DiskTrouble
from keel.results.remedy import Case, Place
from keel.values.record_types import replace
from tests.flow.commands import document, typed
from tests.flow.etcd.cluster import divergence_kit
from tests.flow.etcd.signer import missed_kit, move_and_replace_kit as signer_kit
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import warned
from tests.flow.lifecycle.stolen_kit import removed_on_b
from tests.flow.network import host_names_kit
from tests.flow.replace.relay_kit import pass_time, reconnected, relay_dead, successor_joined
from tests.flow.replace.replace_kit import die, join_line, key, member_names, run, three, with_key

pytestmark = pytest.mark.simulated_hours

SCENES = {}
READS_ONLY = ("keel mesh status", "keel mesh doctor", "journalctl", "keel mesh resolve")
DOCTOR = ("fix_earlier_findings", "examine_there", "check_udp")
"""These rows apply only while the doctor runs."""
NO_DATA = ("restore_own_key", "join_with_new_keys", "examine_there")
"""No program follows these remedies, so their remarks may name commands that change something."""


def scene(function):
    SCENES[function.__name__] = function
    return function


def lose(world, names, at):
    """The machines stop, and the node `at` notices their silence."""
    die(world, names)
    warned(world, at)
    world.find_paths(seconds=60)
    return world, at


def stop_etcd(world, names, *, erase=False):
    for name in names:
        world.net.nodes[name].units.stop(ETCD_UNIT)
        if erase:
            shutil.rmtree(world.host(name).paths.etcd_data)
    world.etcd.settle()
    return world


def remove(world, at, name, options=""):
    typed(world, at, f"mesh remove {name} --key {key(world)} --confirm {name} {options}")


@scene
def repair_disk(scratch):
    world = stop_etcd(three(scratch), "c")
    node = world.net.nodes["c"]
    node.machine.file_system_errors[node.paths.etcd_data.parent] = errno.EROFS
    return world, "c"


@scene
def leave(scratch):
    world, _ = lose(three(scratch), "c", "a")
    remove(world, "a", "c")
    world.boot("c")
    typed(world, "c", join_line(world, "c", run(world, "a", "mesh invite")))
    return world, "c"


@scene
def repair_own_network(scratch):
    world = three(scratch)
    world.host("c").paths.wireguard_key.write_bytes(
        world.host("b").paths.wireguard_key.read_bytes()
    )
    return lose(world, "a", "c")


@scene
def join_as_new_member(scratch):
    world = three_in_a_cluster(scratch)
    export = signer_kit.export(world)
    signer_kit.gone(world)
    signer_kit.replace(world, "b", export)
    signer_kit.rounds(world, "bc", 3)
    for _ in range(10):
        missed_kit.replace_root(world, "b")
    world.boot("a")
    signer_kit.rounds(world, "abc", 3)
    return world, "a"


@scene
def check_path(scratch):
    world = three(scratch)
    world.net.one_way("c", "a")
    return world, "a"


@scene
def look_there(scratch):
    world = three(scratch)
    world.net.cut("b", "c")
    warned(world, "b")
    world.net.clock.sleep(60)
    return world, "b"


@scene
def reconnect(scratch):
    world = successor_joined(scratch)
    pass_time(world)
    return world, "x"


@scene
def replace_removed_relay(scratch):
    world = removed_on_b(scratch)
    pass_time(world)
    return world, "b"


@scene
def bring_relay_back(scratch):
    return relay_dead(scratch), "b"


@scene
def restart_without_removed(scratch):
    world, _ = lose(three(scratch), "bc", "a")
    for name in "bc":
        remove(world, "a", name, "--stolen")
    return world, "a"


@scene
def replace_signer(scratch):
    world, _ = lose(three(scratch), "a", "b")
    remove(world, "b", "a")
    return world, "b"


@scene
def replace_root(scratch):
    world = three(scratch)
    world.net.clock.leap(timedelta(days=3700).total_seconds())
    return world, "b"


@scene
def check_clock_or_replace_root(scratch):
    world = three(scratch)
    world.net.nodes["b"].clock.wrong_by = timedelta(days=-400)
    return world, "b"


@scene
def finish_reset(scratch):
    world = three(scratch)
    die(world, "bc")
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: "reset.json" in text and text.startswith("disk create")
    assert node.dies(lambda: typed(world, "a", "mesh etcd reset --dead b --dead c"))
    node.effects.crash_on = lambda _: False
    for name in "abc":
        world.boot(name)
    world.timers(*"abc", rounds=3)
    return world, "a"


def without_certificate(scratch):
    """d has joined through b while the signer was off."""
    world = three(scratch)
    world.off("a")
    typed(world, "d", join_line(world, "d", run(world, "b", "mesh invite")))
    return world


@scene
def trust_signer(scratch):
    world = without_certificate(scratch)
    world.off("d")
    world.boot("a")
    world.timers(*"abc", rounds=2)
    missed_kit.move(world, "a", "c")
    missed_kit.replace_root(world, "c")
    remove(world, "a", "b")
    world.off("b")
    world.boot("d")
    world.timers(*"acd", rounds=3)
    return world, "d"


@scene
def examine_voters(scratch):
    return stop_etcd(three(scratch), "bc"), "a"


@scene
def examine_etcd(scratch):
    world, _ = lose(three(scratch), "bc", "a")
    run(world, "a", f"mesh replace b c --key {key(world)} --yes")
    return stop_etcd(world, "a"), "a"


@scene
def ask_if_forgotten(scratch):
    world, _ = lose(three(scratch), "bc", "a")
    world.net.clock.sleep(600)
    return world, "a"


@scene
def replace_if_lost(scratch):
    world = reconnected(scratch)
    pass_time(world)
    return world, "x"


@scene
def start_or_replace(scratch):
    world = without_certificate(scratch)
    world.timers(*"bcd")
    return lose(world, "a", "d")


@scene
def look_at_voters(scratch):
    world = stop_etcd(three(scratch), "c")
    typed(world, "d", join_line(world, "d", run(world, "a", "mesh invite")))
    for name in "abcd":
        world.sync(name)
    return world, "d"


@scene
def choose_namesake(scratch):
    world = reconnected(scratch)
    world.boot("a")
    pass_time(world, 2)
    return world, "a"


@scene
def finish_removal(scratch):
    world = stop_etcd(three(scratch), "bc")
    remove(world, "a", "c", "--without-quorum")
    return world, "a"


@scene
def remove_or_unblock(scratch):
    world = three(scratch)
    typed(world, "b", "mesh remove c")
    return world, "b"


@scene
def unblock_first(scratch):
    world, name = remove_or_unblock(scratch)
    return lose(world, "a", name)


@scene
def restore_or_reset(scratch):
    return stop_etcd(three(scratch), "bc", erase=True), "c"


@scene
def restore_or_recover(scratch):
    return stop_etcd(three(scratch), "c", erase=True), "c"


@scene
def recover_if_damaged(scratch):
    world = stop_etcd(three(scratch), "c")
    world.etcd.guards["c"] = lambda: False
    world.timers(*"abc")
    return world, "c"


@scene
def recover_corrupt(scratch):
    world = three(scratch)
    world.etcd.corrupt.add("c")
    return world, "c"


@scene
def recover_diverged(scratch):
    return divergence_kit.stopped_as_diverged(scratch), "a"


@scene
def restore_lost_keys(scratch):
    world, name = recover_diverged(scratch)
    typed(world, name, "mesh etcd recover")
    world.timers(*"abc", seconds=7.0, rounds=4)
    return world, name


@scene
def restore_newest_disk(scratch):
    world = three(scratch)
    age = world.host("c").paths.disk_counter
    backup = age.read_bytes()
    world.timers(*"abc", seconds=3600.0, rounds=3)
    age.write_bytes(backup)
    return world, "c"


@scene
def restore_root_key(scratch):
    world = three(scratch)
    shutil.rmtree(world.host("a").paths.roots)
    world.timers("a", seconds=400, rounds=2)
    return world, "a"


@scene
def restore_cluster_file(scratch):
    world = stop_etcd(three(scratch), "c")
    host = world.host("c")
    host.save(host.paths.etcd_cluster, Cluster())
    world.tend("c")
    return world, "c"


@scene
def restore_disk_or_reset(scratch):
    world, name = restore_newest_disk(scratch)
    return stop_etcd(stop_etcd(world, "b"), "c"), name


@scene
def recover_or_leave(scratch):
    world = stop_etcd(three(scratch), "c")
    members = world.etcd.processes["a"].cluster.members
    address = world.loaded("c").address.compressed
    del members[next(number for number, one in members.items() if address in one.peer_url)]
    world.etcd.settle()
    return world, "c"


@scene
def restore_own_key(scratch):
    world = three(scratch)
    key_file = world.host("c").paths.wireguard_key
    key_file.write_bytes(world.host("b").paths.wireguard_key.read_bytes())
    return world, "c"


@scene
def join_with_new_keys(scratch):
    """Like a release that did not notice the copy, c publishes b's key as its own."""
    world = three(scratch)
    node = world.loaded("c")
    last = node.me.self_record
    copied = world.loaded("b").identity.wireguard.public
    since = world.net.clock.now()
    claim = replace(last, wireguard=copied, wireguard_since=since, counter=last.counter + 1)
    store.merge_into(world.host("a"), world.loaded("a"), [node.seal(SELF, claim)])
    return world, "a"


@scene
def fix_earlier_findings(scratch):
    world = three(scratch)
    world.net.nodes["a"].machine.free_bytes = lambda _: 0
    return stop_etcd(world, "a"), "a"


@scene
def sync_first(scratch):
    world, name = lose(three(scratch), "c", "a")
    last_pass.note_failed_sync(world.host(name), DiskTrouble(scratch, errno.ENOSPC))
    return world, name


@scene
def examine_there(scratch):
    world = three(scratch)
    world.net.shut.add("b")
    return world, "a"


@scene
def check_udp(scratch):
    return lose(three(scratch), "bc", "a")


@scene
def repair_name(scratch):
    world = host_names_kit.founder_with_a_name(scratch)
    host_names_kit.publish(world)
    typed(world, "b", "mesh resolve")
    return lose(world, "a", "b")


def assert_invariants(seen):
    warning, node = with_remedy_of_table(seen), seen.node
    assert warning.remedy
    if row_for(seen) is None or row_for(seen).remedy.__name__ in NO_DATA:
        return
    members = {member.display for member in node.view.members}
    typed_here = [step.command for step in warning.next]
    for quoted in re.findall("`([^`]+)`", warning.remedy):
        assert quoted in typed_here or quoted.startswith(READS_ONLY)
    assert "automatically" not in warning.remedy
    for step in warning.next:
        assert step.on in {*members, *Place}
        assert "NAME" not in step.command or step.only_if[0].kind is Case.MOVED
        if step.command.startswith(("keel mesh replace", "keel mesh remove")):
            named = members.intersection(step.command.split())
            assert (node.name if step.on == Place.HERE else step.on) not in named
            assert step.only_if or not named


@pytest.mark.parametrize("row", TABLE, ids=lambda row: row.remedy.__name__)
def test_the_row_is_reached_and_keeps_the_invariants(row, tmp_path):
    world, name = SCENES[row.remedy.__name__](tmp_path)
    mesh, etcd = collect_all(State(world.host(name)))
    now = world.host(name).clock.now()
    problems = list(status_warnings.detect(world.spec(name), mesh, etcd, now))
    if is_doctor := row.remedy.__name__ in DOCTOR:
        findings = (one for check in examine(world.host(name)).checks for one in check.findings)
        problems += [one for one in findings if one.origin is Origin.FINDING]
    found = situations(problems, mesh, etcd, now, is_doctor=is_doctor)
    assert row in map(row_for, found), [seen.warning.text for seen in found]
    for seen in found:
        assert_invariants(seen)


def test_status_doctor_and_alert_have_the_same_commands(tmp_path):
    world, _ = lose(three(tmp_path), "c", "b")
    world.timers("b", seconds=400, rounds=2)
    expected = {
        "on": "this node",
        "command": "keel mesh replace c --key FILE",
        "why": "",
        "only_if": [{"kind": "lost", "members": ["c"]}],
    }
    findings = document(world, "b", "mesh doctor")[1]["findings"]
    alerts = to_json(alert_watch.load_alerts(world.host("b")).open)
    for found in (warned(world, "b"), findings, alerts):
        assert [one["next"] for one in found if one["code"] == "member-down"] == [[expected]]


@pytest.mark.parametrize("cause", [start_or_replace, trust_signer])
def test_a_wait_that_cannot_end_by_itself_has_a_command_that_works(cause, tmp_path):
    world, name = cause(tmp_path)
    (wait,) = (one for one in warned(world, name) if one["code"] == "etcd-waits")
    rejoins = (Case.UNLISTED, Case.UNKNOWN)
    steps = [one for one in wait["next"] if one["only_if"][0]["kind"] not in rejoins]
    for step in steps:
        line = step["command"].removeprefix("keel ").replace("FILE", f"{key(world)} --yes")
        run(world, name if step["on"] == Place.HERE else step["on"], line)
    world.timers(*member_names(world, name), rounds=3)
    assert State(world.host(name)).intermediate is not None


def test_a_new_relay_sends_the_replacement_of_a_second_dead_member_to_a_voter(tmp_path):
    world = successor_joined(tmp_path)
    die(world, "c")
    pass_time(world, 2)
    (about_c,) = (one for one in warned(world, "x") if one["text"].startswith("c is "))
    step = about_c["next"][-1]
    run(world, step["on"], with_key(world, step["command"].removeprefix("keel ")) + " --yes")
    assert member_names(world, "x") == "ab"


def test_without_a_recovery_key_the_replacement_goes_to_the_inviter(tmp_path):
    world, _ = lose(three_in_a_cluster(tmp_path, has_key=False), "c", "b")
    (step,) = warned(world, "b")[0]["next"]
    assert (step["on"], step["command"]) == ("a", "keel mesh replace c")
    run(world, "a", "mesh replace c --yes")


def test_no_alert_advises_a_recovery_that_needs_the_lost_quorum(tmp_path):
    world, name = restore_or_reset(tmp_path)
    world.timers(name, seconds=400, rounds=2)
    alerts = {one.code: one for one in alert_watch.load_alerts(world.host(name)).open}
    assert alerts["etcd-failed"].next[-1].command == "keel mesh etcd reset"
