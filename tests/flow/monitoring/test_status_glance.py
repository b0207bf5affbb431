"""The verdict and the table of `keel mesh status`, with its colors, --watch and its duration."""

import io
import json
import os
import re
import termios

import pytest

from keel.cli import render, status as cli
from keel.entrypoints.command import main
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import HEALTH
from keel.mesh.monitoring.deciding.verdict import (
    ClusterState,
    Health,
    Verdict,
    overview,
)
from keel.mesh.monitoring.observing.status import SILENT_PING_SECONDS, collect_all
from keel.values.record_types import replace
from tests.cases import cases
from tests.cli.typed import Typed
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.monitoring.agreement_kit import assert_one_story
from tests.flow.monitoring.status_kit import formed
from tests.flow.steady import status_text
from tests.flow.world import World

ROUND_TRIP = 0.25
COLOR = re.compile(r"\x1b\[[0-9;]*m")
CLEAR = "\x1b[H\x1b[J"
TOLERANT = "etcd takes writes and tolerates 1 failure."
FRAGILE = "etcd takes writes, but tolerates no failure."
HAS_LEADER = "etcd has a leader to take writes."


@given
@arranged
def world(scratch):
    """a, b and c are voters, and a is the leader and the signer. d runs no etcd."""
    made = World(scratch)
    formed(made)
    made.admit("d", mode="cloud")
    made.timers(seconds=0)
    made.net.default_one_way_seconds = ROUND_TRIP / 2
    return made


def lines(world, name="b"):
    return typed(world, name, "mesh status")[1].splitlines()


def shown(world, line, stdout, **environment):
    """Return the exit status and the output of a command on b."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in {"NO_COLOR": "", "TERM": "xterm", **environment}.items():
            patch.setenv(name, value)
        status = main(
            line.split(), stdout=stdout, stderr=io.StringIO(), make_host=lambda *_: world.host("b")
        )
    return status, stdout.getvalue()


def test_a_healthy_mesh_is_one_line_and_one_table(world):
    assert lines(world)[:7] == [
        f"{TOLERANT} All is well. 4 of 4 members up.",
        "",
        "NAME  STATE  PATH       RTT     ETCD     ROLE",
        "a     up     direct     250 ms  serving  leader, signer",
        "b     up     this node  -       serving  voter",
        "c     up     direct     250 ms  serving  voter",
        "d     up     direct     250 ms  -        -",
    ]


def test_addresses_and_ids_are_shown_only_with_long(world):
    found = document(world, "b", "mesh status")[1]
    details = (found["mesh"]["id"], found["self"]["address"], found["etcd"]["cluster_id"])
    short, long = (typed(world, "b", line)[1] for line in ("mesh status", "mesh status --long"))
    assert [(detail in short, detail in long) for detail in details] == [(False, True)] * 3


def test_a_node_without_etcd_reports_only_what_the_voters_say(world):
    assert lines(world, "d")[0] == f"{HAS_LEADER} All is well. 4 of 4 members up."
    world.net.nodes["c"].units.stop("etcd.service")
    found = lines(world, "d")
    assert found[0] == f"{HAS_LEADER} Needs attention. 4 of 4 members up."
    assert found[8:12] == [
        "problem: etcd is not serving on c",
        "  hint: Run on c:",
        "      keel mesh status",
        "    and follow its hints.",
    ]
    assert_one_story(world, "d")
    world.net.nodes["b"].units.stop("etcd.service")
    world.etcd.settle()
    assert (
        lines(world, "d")[0] == "etcd takes no writes from this node. Critical. 4 of 4 members up."
    )
    assert typed(world, "d", "mesh status --check")[0] == 1  # There is still no warning.
    for name in "abc":
        world.net.cut("d", name)
    assert lines(world, "d")[0].startswith("Whether etcd takes writes is unknown.")


def test_two_other_members_without_a_path_need_attention(world):
    world.remove("c", "d")  # c only blocks d.
    found = lines(world)
    assert found[0].endswith("Needs attention. 4 of 4 members up.")
    assert "problem: c has no path to d" in found
    assert_one_story(world, "b")


def test_a_blocked_voter_has_a_row_and_leaves_the_tolerance_open(world):
    world.remove("b", "c")
    found = lines(world)
    assert found[0] == "etcd takes writes. Needs attention. 3 of 4 members up."
    assert found[5].split() == ["c", "blocked", "none", "-", "unknown", "voter"]


@pytest.mark.parametrize("has_record", [False, True])
def test_a_removed_node_says_only_that_it_was_removed(world, has_record):
    if not has_record:
        world.net.partition(["d"], ["a"])
        world.host("d").paths.told_removed.touch()
    world.remove("a", "d")
    assert (world.loaded("d").me is None) == has_record
    found = lines(world, "d")
    assert found[0] == "This node was removed from the mesh. Critical."
    assert found[2] == "critical: this node was removed from the mesh (node-removed)"
    assert not any(line.startswith("recovery") for line in found)


def test_members_that_report_no_paths_have_the_same_rows(world):
    before = lines(world)[:7]
    for name in "ac":
        world.net.unanswered.add((name, HEALTH))
    found = lines(world)
    assert found[:7] == before
    assert found[8].startswith("a and c did not report their paths.")


@pytest.mark.parametrize("cluster", ClusterState)
@pytest.mark.parametrize("members", [1, 99])
def test_every_verdict_fits_in_80_columns(world, cluster, members):
    found = cli.collect_status(world.host("b"))
    for tolerance in (0, 1, 2) if cluster is ClusterState.SERVING else (None,):
        verdict = Verdict(
            health=Health.WARNING,
            removed=False,
            members=members,
            members_up=members,
            etcd=cluster,
            fault_tolerance=tolerance,
        )
        headline = status_text(replace(found, verdict=verdict)).partition("\n\n")[0].splitlines()
        assert "etcd" in headline[0].partition(".")[0]
        assert max(map(len, headline)) <= 80


@cases(
    "name, rows",
    {
        "short": ("web-1", ["web-1  up     direct     250 ms", "d      up     via web-1  250 ms"]),
        "no room for the relay": ("w" * 25, [f"{'w' * 25}  up ", f"{'d':25}  up     relayed "]),
        "a line of its own": (
            "w" * 63,
            [f"{'w' * 63}\n      up     direct", "d     up     relayed"],
        ),
    },
)
def test_a_long_name_is_never_cut_and_never_widens_the_table(world, name, rows):
    found = cli.collect_status(world.host("b"))
    a, b, c, d = found.overview
    renamed = (replace(a, name=name), b, c, replace(d, path="relayed", relay=name))
    text = status_text(replace(found, overview=renamed))
    assert [row for row in rows if f"\n{row}" not in text] == []
    assert max(map(len, text.splitlines())) <= 80


@cases(
    "stream, options, environment, has_color",
    {
        "terminal": (Typed, "", {}, True),
        "pipe": (io.StringIO, "", {}, False),
        "NO_COLOR": (Typed, "", {"NO_COLOR": "1"}, False),
        "dumb terminal": (Typed, "", {"TERM": "dumb"}, False),
        "never": (Typed, "--color never", {}, False),
        "always": (io.StringIO, "--color always", {"NO_COLOR": "1"}, True),
    },
)
def test_color_follows_the_terminal_and_changes_no_text(
    world, stream, options, environment, has_color
):
    _, text = shown(world, f"mesh status {options}", stream(), **environment)
    assert text.startswith(f"\x1b[32m{TOLERANT}\x1b[0m \x1b[32mAll is well.\x1b[0m 4") == has_color
    assert COLOR.sub("", text).splitlines() == lines(world)


def test_a_warning_is_wrapped_around_its_commands_and_cannot_control_the_terminal(world):
    world.net.nodes["c"].units.stop("etcd.service")
    found = cli.collect_status(world.host("b"))
    command = f"`keel mesh replace {'x ' * 40}`"
    warning = replace(found.warnings[0], text="\x1b[2J\nAll is well.", remedy=f"run {command} now")
    text = render.colored(cli.status_lines(replace(found, warnings=(warning,), advice=())))
    assert text.splitlines()[-3:] == [
        "\x1b[33mwarning:\x1b[0m \\x1b[2J All is well. (etcd-voter-silent)",
        "  hint: Run this now:",
        f"      {command.strip('`')}",
    ]


def watch(world, stdout, options=""):
    """c's etcd stops after the first refresh, and the operator presses Ctrl-C after the second."""

    def interrupt():
        raise KeyboardInterrupt

    world.net.clock.after(2, lambda: world.net.nodes["c"].units.stop("etcd.service"))
    world.net.clock.after(cli.WATCH_SECONDS + 3, interrupt)
    return shown(world, f"mesh status --watch --color never {options}", stdout)


def test_watch_redraws_a_terminal_until_ctrl_c(world):
    status, text = watch(world, Typed())
    before, first, second = text.split(CLEAR)
    assert (status, before) == (0, "")
    assert first.startswith(f"{TOLERANT} All is well.")
    assert second.startswith(f"{FRAGILE} Needs attention.")
    assert re.fullmatch("Updated at .*. Press Ctrl-C to stop.", second.splitlines()[1])


def test_watch_keeps_the_verdict_on_a_small_terminal(world):
    reader, writer = os.openpty()
    termios.tcsetwinsize(writer, (6, 80))
    stdout = Typed()
    stdout.fileno = lambda: writer
    _, text = watch(world, stdout)
    os.close(reader)
    os.close(writer)
    screen = text.split(CLEAR)[-1].splitlines()
    assert len(screen) == 5
    assert screen[0].startswith(f"{FRAGILE} Needs attention.")


def test_watch_appends_to_a_pipe(world):
    _, text = watch(world, io.StringIO())
    assert "\x1b" not in text
    assert f"\n\n{FRAGILE} Needs attention." in text


def test_watch_with_json_prints_one_document_for_each_refresh(world):
    _, text = watch(world, Typed(), "--json")
    found = json.loads("[" + text.replace("}\n{", "},{") + "]")
    assert [one["verdict"]["health"] for one in found] == ["ok", "warning"]


def test_watch_excludes_check(world):
    assert typed(world, "b", "mesh status --watch --check")[0] == 2


def test_a_screen_that_is_too_short_keeps_the_first_lines():
    assert render.screen("1\n2\n3", 4) == f"{CLEAR}1\n2\n3"
    assert render.screen("1\n2\n3\n4", 4) == f"{CLEAR}1\n2\n(The rest does not fit on the screen.)"


def timed(world):
    """Return the duration of a status on b, the number of its requests, and the state of c."""
    world.net.exchanges.clear()
    begun = world.net.clock.monotonic()
    found = cli.collect_status(world.host("b"))
    requests = [one for one in world.net.exchanges if one.source == "b"]
    return world.net.clock.monotonic() - begun, len(requests), found.overview[2].state


def test_all_requests_are_sent_at_once(world):
    """Each member gets a ping and a request for its paths. The simulated network has no TCP
    handshake, which is the second round trip."""
    assert timed(world) == (pytest.approx(ROUND_TRIP), 6, "up")


def test_a_member_that_is_down_costs_less_than_two_seconds(world):
    timed(world)
    world.net.nodes["c"].power_off()
    world.net.clock.sleep(46)
    assert timed(world) == (pytest.approx(SILENT_PING_SECONDS), 6, "down")
    assert SILENT_PING_SECONDS < 2


def test_the_wait_is_short_as_soon_as_the_path_finder_misses_the_member(world):
    world.find_paths(seconds=11)
    timed(world)
    world.net.nodes["c"].power_off()
    world.find_paths(seconds=30)
    assert timed(world) == (pytest.approx(SILENT_PING_SECONDS), 6, "suspect")


def test_a_slow_member_that_has_just_returned_is_up(world):
    timed(world)
    world.net.cut("b", "c")
    world.net.clock.sleep(46)
    world.net.heal()
    world.net.delay("b", "c", 1.5)
    assert timed(world) == (pytest.approx(SILENT_PING_SECONDS + 3), 8, "up")
    assert timed(world) == (pytest.approx(3), 6, "up")


@pytest.mark.parametrize("names", ["c", "ac"])
def test_a_voter_whose_channel_is_silent_leaves_the_tolerance_open(world, names):
    world.net.shut |= set(names)
    assert (
        lines(world)[0] == f"etcd takes writes. Needs attention. {4 - len(names)} of 4 members up."
    )


def test_the_row_of_this_node_agrees_with_a_verdict_without_a_leader(world):
    mesh, etcd = collect_all(State(world.host("b")))
    assert overview(mesh, etcd)[1].etcd == "serving"
    just_cut_off = replace(etcd, known=replace(etcd.known, leader=0))
    assert overview(mesh, just_cut_off)[1].etcd == "not-serving"


@pytest.mark.parametrize("name", ["keel", "keel-etcd"])
def test_a_full_disk_needs_attention(world, name):
    machine = world.net.nodes["b"].machine
    machine.free_bytes = lambda directory: 0 if directory.name == name else 1 << 20
    found = document(world, "b", "mesh status")[1]
    (warning,) = found["warnings"]
    assert (found["verdict"]["health"], warning["code"]) == ("warning", "disk-space")
    assert f"/var/lib/{name} is full" in warning["text"]
