"""What a pass prints: one line when it is idle, and nothing at all in the journal."""

import io
import os
import threading
from datetime import timedelta

import pytest

from keel.entrypoints.command import main
from keel.entrypoints.worker import with_jobs
from keel.mesh.node.tend_steps import WITH_ETCD
from keel.mesh.reconcile import tend
from keel.places.unit_names import ETCD_UNIT, SYNC_UNIT, TEND_UNIT
from keel.results.errors import Exit
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.world import World

TEND = "mesh etcd tend"
SYNC = "mesh sync"
PATIENCE = 10.0


def idle_cluster(scratch):
    world = World(scratch)
    world.cluster("abc")
    world.timers(rounds=4)
    return world


world = given(idle_cluster)


@pytest.fixture
def journal(world, tmp_path, monkeypatch):
    """Runs a command as a systemd unit does, and returns what the journal receives."""

    def run(name, line):
        with (tmp_path / "journal").open("w+") as stream:
            status = os.fstat(stream.fileno())
            monkeypatch.setenv("JOURNAL_STREAM", f"{status.st_dev}:{status.st_ino}")
            said = world.net.nodes[name].console.said
            said.clear()
            main(line.split(), stdout=stream, stderr=stream, make_host=lambda *_: world.host(name))
            stream.seek(0)
            return [*said, *stream.read().splitlines()]

    return run


def run_in_worker(world, name, unit):
    host, units = with_jobs(world.host(name))
    host.units.start(unit, block=False)
    for thread in threading.enumerate():
        if thread.name in ("tend", "sync"):
            thread.join(PATIENCE)
    assert not units.busy()


@pytest.mark.parametrize("name", "ab")
def test_an_idle_tend_prints_one_line(world, name):
    assert typed(world, name, TEND) == (Exit.DONE, "Nothing to do.", [])


def test_a_node_that_cannot_run_etcd_says_so_in_one_line(fresh):
    fresh.node("a", mode="cloud")
    fresh.create("a")
    fresh.timers()
    assert typed(fresh, "a", TEND) == (Exit.DONE, "Nothing to do: this node cannot run etcd.", [])


def test_verbose_prints_every_step_with_its_title(world):
    _, output, _ = typed(world, "a", f"{TEND} -v")
    titles = [line.partition(": ")[0].lower() for line in output.splitlines()]
    assert titles == [step.title for step in WITH_ETCD]


def test_json_has_every_step_with_its_name(world):
    _, found = document(world, "a", TEND)
    assert [row["name"] for row in found["duties"]] == [step.name for step in WITH_ETCD]


@pytest.mark.parametrize("line", [TEND, SYNC])
def test_an_idle_pass_writes_nothing_to_the_journal(journal, line):
    assert journal("a", line) == []
    assert journal("b", line) == []


@pytest.mark.parametrize("option", ["-v", "--json"])
def test_output_that_was_asked_for_reaches_the_journal(journal, option):
    assert journal("a", f"{TEND} {option}")


def test_an_inherited_journal_variable_does_not_silence_a_redirected_command(
    world, tmp_path, monkeypatch
):
    monkeypatch.setenv("JOURNAL_STREAM", "1:1")
    with (tmp_path / "output").open("w") as stream:
        main(
            TEND.split(), stdout=stream, stderr=io.StringIO(), make_host=lambda *_: world.host("a")
        )
    assert (tmp_path / "output").read_text() == "Nothing to do.\n"


@pytest.mark.parametrize("unit", [TEND_UNIT, SYNC_UNIT])
def test_an_idle_pass_of_the_worker_logs_nothing(world, capsys, unit):
    run_in_worker(world, "a", unit)
    assert capsys.readouterr() == ("", "")


def test_a_tend_that_starts_etcd_reports_only_that_step(world, journal):
    world.host("b").units.stop(ETCD_UNIT)
    lines = [line for line in journal("b", TEND) if not line.startswith("etcd: ")]
    assert any(line.startswith("Local etcd: ") for line in lines)
    assert not any(line.startswith(("Bootstrap", "Nothing")) for line in lines)


def test_a_failed_step_is_logged_with_its_remedy(world, journal):
    host = world.host("b")
    host.units.stop(ETCD_UNIT)
    host.files.remove(host.paths.etcd_marker)
    lines = journal("b", TEND)
    (remedy,) = tend.remedies_for(host, "etcd")
    assert any(line.startswith("Local etcd (failed): ") for line in lines)
    assert f"keel: hint: {remedy}" in lines


def test_the_worker_logs_a_pass_that_was_not_idle(world, capsys):
    world.host("b").units.stop(ETCD_UNIT)
    run_in_worker(world, "b", TEND_UNIT)
    assert "Local etcd: " in capsys.readouterr().err


def test_a_sync_logs_an_offline_member_by_its_name(world, journal, capsys):
    world.off("c")
    lines = journal("a", SYNC)
    assert lines[0] == "Synchronized with b. Received no new records."
    assert lines[1].startswith("keel: c: ")
    assert str(world.loaded("c").address) not in "".join(lines)
    run_in_worker(world, "a", SYNC_UNIT)
    assert capsys.readouterr().err.splitlines() == lines


def test_a_sync_logs_that_it_restored_a_peer(world, journal):
    world.host("a").wireguard.remove_peer("keel0", world.loaded("b").identity.wireguard.public)
    assert journal("a", SYNC) == ["Updated the WireGuard peers of keel0."]


def test_a_sync_logs_that_it_closed_an_invite(world, journal):
    world.invite("a", life=timedelta(minutes=10))
    world.net.clock.sleep(601)
    assert any(line.startswith("Closed the expired invite ") for line in journal("a", SYNC))


def test_the_hourly_disk_counter_of_another_member_is_not_logged(world, journal):
    world.net.clock.sleep(3700)
    world.tend("b")
    known_age = world.member("a", "b").lived
    assert journal("a", SYNC) == []
    assert world.member("a", "b").lived == known_age + 1


def test_a_sync_logs_a_record_that_changes_something(world, journal):
    world.trust("b", "c")
    assert journal("a", SYNC) == ["Synchronized with b, c. Received 1 new record."]
