"""Every member shows an open rotation, and `rotate-ca` lists the clients that etcd has refused."""

import json
import re

import pytest

from keel.cli.etcd import rotation as rotation_cli
from keel.mesh.etcd.credentials import refused_clients
from keel.mesh.etcd.rotation import signer
from keel.mesh.etcd.rotation.member import may_be_open
from keel.mesh.etcd.rotation.phases import RotationPhase, RotationSummary
from keel.mesh.etcdpki.bundle import encode_bundle
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import REFUSED_CLIENTS, ROTATION_PHASE, SOCKETS
from keel.ports import Completed
from keel.results.errors import DeadlinePassed
from keel.values.types import LOCALHOST
from tests.etcdpki import make as pki
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import drop_old, start, until
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes, status_json
from tests.monitoring.textfile import exporter_on, gauges

pytestmark = pytest.mark.simulated_hours

ROTATE = "mesh etcd rotate-ca"
JOURNAL = ("journalctl", "--quiet", "--unit=etcd.service")
BAD_CERTIFICATE = "remote error: tls: bad certificate"
idle = given(three_in_a_cluster)


@given
@arranged
def world(scratch):
    """The phase is `switched`. d is a member without etcd."""
    world = three_in_a_cluster(scratch)
    world.admit("d", mode="cloud")
    start(world)
    until(world, RotationPhase.SWITCHED)
    world.timers(seconds=7.0)
    return world


def shown(world, name):
    rotation = status_json(world.host(name))["rotation"]
    return rotation and (rotation["phase"], rotation["waits_for"])


def logged(address, error=BAD_CERTIFICATE, *, on=" on client endpoint", second=0):
    """A journal entry as etcd 3.5 writes it."""
    line = {
        "level": "warn",
        "caller": "embed/config_logging.go:170",
        "msg": f"rejected connection{on}",
        "remote-addr": f"{address}:40124" if "." in str(address) else f"[{address}]:40124",
        "server-name": "",
        "error": error,
    }
    time = (1_767_225_600 + second) * 10**6
    return json.dumps({"MESSAGE": json.dumps(line), "__REALTIME_TIMESTAMP": str(time)})


def journal(world, name, *newest_first):
    world.net.nodes[name].proc.answers[JOURNAL] = "\n".join(newest_first).encode()


def test_every_member_shows_the_phase(world):
    for name in "abcd":
        assert shown(world, name) == ("switched", [])
    for command in ("mesh status", "mesh etcd status"):
        _, out, _ = typed(world, "b", command)
        assert "root rotation: switched since " in out
        assert ", waiting for you\n  hint: Run on a to see the next step:\n" in out
        assert "\n      keel mesh etcd rotate-ca\n" in f"{out}\n"
    assert document(world, "b", "mesh etcd status")[1]["rotation"]["phase"] == "switched"


def test_a_gauge_names_the_blocking_member_and_only_the_signer_warns(world):
    textfile = exporter_on(world, "b")
    world.off("c", seconds=3600)
    world.timers("a", "b")
    assert shown(world, "b") == ("switching", ["c"])
    blocking = [key for key in gauges(textfile) if key[0] == "keel_etcd_rotation_blocked_by"]
    assert blocking == [("keel_etcd_rotation_blocked_by", "c")]
    assert "rotation-waits" in codes(world, "a")
    assert "rotation-waits" not in codes(world, "b")


def test_without_an_answer_from_the_signer_the_record_gives_the_phase(world):
    world.net.unanswered.add(("a", ROTATION_PHASE))
    assert shown(world, "c") == ("switching", ["a"])
    world.off("a")
    assert shown(world, "b") == ("switching", ["a"])
    assert shown(world, "d") is None


def test_a_signer_without_its_key_shows_the_phase_of_the_record(world):
    host = world.host("a")
    host.files.remove(host.paths.generation(2))
    assert shown(world, "a") == ("switching", ["a"])


def test_a_new_phase_shows_at_once_and_a_finished_rotation_costs_no_more_questions(world):
    drop_old(world)
    assert shown(world, "b")[0] == "dropping"
    until(world, RotationPhase.IDLE)
    world.timers()
    for name in "abcd":
        assert shown(world, name) is None
        assert not may_be_open(State(world.host(name)))
    start(world)
    world.sync("a")
    world.timers("b")
    assert shown(world, "b") is not None


def test_the_refused_clients_of_all_members_are_listed(world):
    d = world.loaded("d").address
    journal(world, "a", logged("fd00::9", "tls: old\x1b[2J", on=""))
    journal(
        world,
        "b",
        logged("::1", second=9),
        logged(d),
        logged("127.0.0.1", "tls: an earlier reason"),
        logged("::1", "EOF"),
        logged("::1", on=" on peer endpoint"),
        json.dumps({"MESSAGE": "rejected connection, but not JSON"}),
    )
    _, found = document(world, "a", ROTATE)
    rows = [(r["member"], r["from"], r["count"], r["error"]) for r in found["refused_clients"]]
    assert rows == [
        ("a", None, 1, "tls: old[2J"),
        ("b", "b", 2, BAD_CERTIFICATE),
        ("b", "d", 1, BAD_CERTIFICATE),
    ]
    assert found["not_checked"] == []
    _, out, _ = typed(world, "a", ROTATE)
    assert "a refused a client on fd00::9 once, " in out
    assert "b refused a client on b 2 times, last at 2026-01-01T00:00:09Z: remote error" in out


def test_the_journal_is_read_from_the_switch_on_and_the_list_is_bounded(world):
    journal(world, "b", *(logged(f"fd00::{n}", "tls: " + "é" * 999) for n in range(1, 99)))
    _, found = document(world, "a", ROTATE)
    assert len(found["refused_clients"]) == refused_clients.MAX_CLIENTS
    (call,) = [call for call in world.net.nodes["b"].proc.calls if call.argv[:3] == JOURNAL]
    switch = files.load_signing_record(world.host("b")).time
    assert {f"--since=@{switch.timestamp():.0f}", "--lines=2000"} < set(call.argv)


def too_slow(_call):
    raise DeadlinePassed("journalctl", "its output")


def test_members_without_a_list_are_named(world):
    assert "refused clients since the switch: none found" in typed(world, "a", ROTATE)[1]
    world.net.nodes["a"].proc.answers[JOURNAL] = too_slow
    world.net.nodes["b"].proc.answers[JOURNAL] = Completed(returncode=1, stdout=b"", stderr=b"No")
    world.net.unanswered.add(("c", REFUSED_CLIENTS))
    assert document(world, "a", ROTATE)[1]["not_checked"] == ["a", "b", "c"]
    assert "c sent no list" in typed(world, "a", ROTATE)[1]


@pytest.mark.parametrize(
    "lines",
    [
        (),
        (
            '{"level":"warn","ts":"0","caller":"flags/flag.go:93","msg":"unrecognized variable"}',
            '{"level":"error","ts":"0","caller":"etcdserver/server.go:1","msg":"failed"}',
        ),
        ("2026-01-01T00:00:00Z\twarn\tanother format",),
    ],
    ids=["nothing", "the level error", "no JSON"],
)
def test_the_list_is_incomplete_if_a_journal_lacks_etcds_warnings(world, lines):
    pattern = refused_clients.UP_TO_A_WARNING
    ordinary = '{"level":"warn","ts":"0","caller":"auth/store.go:1241","msg":"simple token"}'
    for name, logged_lines in {"a": lines, "b": lines, "c": (*lines, ordinary)}.items():
        has_match = any(re.search(pattern, line) for line in logged_lines)
        answer = Completed(returncode=0 if has_match else 1, stdout=b"", stderr=b"")
        world.net.nodes[name].proc.answers["journalctl", "--quiet", f"--grep={pattern}"] = answer
    assert document(world, "a", ROTATE)[1]["not_checked"] == ["a", "b"]
    out = typed(world, "a", ROTATE)[1]
    assert "none found, but the list is incomplete" in out
    assert "b sent no list: it did not respond, or its journal lacks etcd's warnings" in out


def test_a_list_that_has_reached_a_limit_says_so(world):
    journal(world, "a", *[logged("fd00::1")] * refused_clients.MAX_LINES)
    journal(world, "b", *(logged(f"fd00::{n}") for n in range(1, 99)))
    journal(world, "c", logged("fd00::1"))
    out = typed(world, "a", ROTATE)[1]
    assert [name for name in "abc" if f"{name} sent only its newest entries" in out] == ["a", "b"]


def test_members_that_cannot_close_connections_are_not_counted_as_checked(world):
    assert "close connections" not in typed(world, "a", ROTATE)[1]
    for name in "ab":
        world.net.nodes[name].machine.closes_connections = False
    world.net.unanswered.add(("c", SOCKETS))
    assert document(world, "a", ROTATE)[1]["not_checked"] == ["a", "b"]
    out = typed(world, "a", ROTATE)[1]
    assert "b cannot close connections, so its connected programs were not tested" in out
    assert "keel mesh etcd restart` once on b" in out
    assert "c has not said whether it can close connections" in out


def test_a_mesh_that_never_had_a_rotation_reads_no_journal(idle):
    assert refused_clients.read(idle.host("b")).clients is None
    assert not may_be_open(State(idle.host("b")))


def test_text_from_another_member_must_be_printable(idle):
    now = idle.host("a").clock.now()
    with pytest.raises(ValueError, match="printable"):
        RotationSummary(phase=RotationPhase.SWITCHED, since=now, waits_for=("\x1b",))
    with pytest.raises(ValueError, match="printable"):
        refused_clients.RefusedClient(address=LOCALHOST, count=1, last=now, error="\x1b")


def test_the_end_of_a_rotation_is_reported_without_a_further_step(world):
    drop_old(world)
    until(world, RotationPhase.IDLE)
    host = world.host("a")
    report = rotation_cli._report(host, signer.fetch_status(host, world.loaded("a")))
    assert report.text.startswith("Replaced the root certificate.")
    assert not report.notes


def test_form_does_not_take_the_new_root_for_a_foreign_one(idle):
    start(idle)
    for name in "bcab":
        typed(idle, name, "mesh sync")
        typed(idle, name, "mesh etcd tend")
        status, formed = document(idle, "a", "mesh etcd form")
        assert status == 0, formed
    until(idle, RotationPhase.SWITCHED)


def test_form_still_refuses_a_root_that_the_signer_does_not_trust(idle):
    idle.host("b").paths.etcd_trust.write_bytes(encode_bundle([pki.root(generation=9).certificate]))
    status, error = document(idle, "a", "mesh etcd form")
    assert (status, error["rule"]) == (3, "form-other-root")


def keeps_refusing(world, name, seconds_ago):
    last = int(world.net.clock.monotonic()) - seconds_ago
    journal(world, name, *(logged("::1", second=last - 30 * number) for number in range(4)))


def test_drop_old_names_a_client_that_is_being_refused_and_needs_consent(world):
    keeps_refusing(world, "b", 10)
    assert typed(world, "a", f"{ROTATE} drop-old --dry-run")[0] == 0
    assert "warning: etcd is refusing a client on b" in world.net.nodes["a"].console.said[-1]
    status, error = document(world, "a", f"{ROTATE} drop-old")
    assert (status, error["rule"]) == (3, "rotation-refuses-client")
    assert shown(world, "a")[0] == "switched"
    assert document(world, "a", f"{ROTATE} drop-old --yes")[1]["phase"] == "dropping"


def test_a_client_that_is_no_longer_refused_does_not_delay_drop_old(world):
    keeps_refusing(world, "b", 200)
    assert document(world, "a", f"{ROTATE} drop-old")[1]["phase"] == "dropping"
