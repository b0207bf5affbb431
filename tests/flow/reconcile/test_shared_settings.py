"""`keel spec copy`, and the same step in `keel mesh join`."""

from ipaddress import IPv4Network

import pytest

from keel.mesh.etcdstate import Stage, files
from keel.ports.links import Link
from tests.cli.typed import Typed
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import grow
from tests.flow.reconcile.shared_settings_kit import (
    HOOK,
    RANGE,
    assert_copied,
    configure,
    configured,
    on_terminal,
    said,
    with_pasted_token,
)
from tests.flow.replace.replace_kit import follow_next, join_line, machines, run

pytestmark = pytest.mark.simulated_hours
world = given(configured)
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"


def refused(world, name, line, status=3):
    before = machines(world)
    found, error = document(world, name, line)
    assert (found, machines(world)) == (status, before)
    return error


def test_the_settings_are_copied_applied_and_announced_and_the_comments_stay(world):
    spec = world.host("b").paths.spec
    before = f"# b is in the attic\n{spec.read_text()}# the end\n"
    spec.write_text(before)
    assert run(world, "b", "spec copy a") == "Copied the settings of a."
    assert_copied(world, "b")
    assert [line for line in before.splitlines() if line not in spec.read_text()] == []
    assert "restart etcd" in said(world, "b")
    assert typed(world, "b", "diff")[0] == 0
    world.settle()
    assert world.member("c", "b").facts.sends_alerts
    assert run(world, "b", "spec copy a").startswith("Nothing to do")


def test_the_copied_settings_outlast_their_source(world):
    spec = world.host("a").paths.spec
    spec.write_text(spec.read_text().replace("backup:\n", f"backup:\n  recipient: {RECIPIENT}\n"))
    run(world, "c", "spec copy a")
    run(world, "b", "spec copy c")
    run(world, "a", "mesh remove c")
    world.timers(*"ab")
    assert_copied(world, "b")
    assert world.spec("b").backup.recipient == RECIPIENT


def test_what_is_left_out_is_named(world):
    status, result = document(world, "b", "spec copy a")
    assert status == 0
    assert [one["setting"] for one in result["left_out"]] == [
        "monitor.channels",
        "monitor.heartbeat",
    ]
    assert "Left out of monitor.channels: the command /usr/bin/tell" in said(world, "b")


def test_a_secret_is_only_in_the_spec_and_its_cache(world):
    shown = [typed(world, "b", f"spec copy a {option}") for option in ("--dry-run", "--json", "")]
    world.timers()
    shown += [call.argv for name in "ab" for call in world.node(name).proc.calls]
    assert "keel spec copy a" in str(shown), "the command log has the command"
    assert "s3cret" not in f"{shown} {said(world, 'a')} {said(world, 'b')}"
    paths = world.host("b").paths
    files = (path for path in world.node("b").root.rglob("*") if path.is_file())
    with_secret = {path for path in files if b"s3cret" in path.read_bytes()}
    assert with_secret == {paths.spec, paths.spec_cache}
    assert [path for path in with_secret if path.stat().st_mode & 0o007] == []


def test_a_dry_run_shows_the_changes_and_the_operator_s_own_edits(world):
    spec = world.host("b").paths.spec
    spec.write_text(spec.read_text().replace("51820", "51999"))
    before = machines(world)
    plan = run(world, "b", "spec copy a --dry-run")
    assert "add the webhook at hooks.example to monitor.channels" in plan
    assert "port from 51820 to 51999" in plan
    assert machines(world) == before


def test_a_terminal_is_asked(world):
    before = machines(world)
    status, _, questions = on_terminal(world, "b", "spec copy a", "\n")
    assert (status, machines(world)) == (3, before)
    assert "Copy the settings of a? [y/N]" in questions
    assert on_terminal(world, "b", "spec copy a", "y\n")[0] == 0
    assert on_terminal(world, "c", "spec copy a --yes", "")[::2] == (0, "")
    assert_copied(world, "b")


@pytest.mark.parametrize(("edit", "status"), [("# a note\n", 0), ("backup: {keep: 60}\n", 3)])
def test_an_edit_during_the_question_is_not_lost(world, edit, status):
    spec = world.host("b").paths.spec

    class Editing(Typed):
        def readline(self):
            spec.write_text(spec.read_text() + edit)
            return "y\n"

    assert on_terminal(world, "b", "spec copy a", Editing())[0] == status
    assert edit in spec.read_text()
    assert (HOOK in spec.read_text()) == (status == 0)


def test_a_value_that_does_not_suit_this_machine_does_not_hold_the_others_back(world):
    lan = Link(
        name="lan0",
        kind="",
        up=True,
        mtu=1500,
        addresses=(),
        ports={},
        routes=(IPv4Network("10.77.1.0/24"),),
    )
    world.host("b").links().links["lan0"] = lan
    run(world, "b", "spec copy a")
    assert f"Left out of network.ipv4_range: {RANGE} overlaps" in said(world, "b")
    assert world.spec("b").network.ipv4_range is None
    assert world.spec("b").monitor.channels


def test_a_copy_in_the_wrong_direction_removes_nothing(world):
    before = machines(world)
    assert run(world, "a", "spec copy b").startswith("Nothing to do")
    assert "Kept in monitor.channels: the webhook at hooks.example" in said(world, "a")
    assert machines(world) == before


def test_a_corrected_webhook_follows_with_the_hinted_option(world):
    run(world, "b", "spec copy a")
    spec = world.host("a").paths.spec
    spec.write_text(spec.read_text().replace(HOOK, f"{HOOK}-corrected"))
    _, _, notes = typed(world, "b", "spec copy a")
    assert "hooks.example (the URL of monitor.channels[0] on a) to" in said(world, "b")
    assert "(the URL of monitor.channels[0] on this node), which a does not" in said(world, "b")
    (hint,) = (note for note in notes if "--exact" in note)
    run(world, "b", hint.split("`")[1].removeprefix("keel "))
    assert [channel.url for channel in world.spec("b").monitor.channels] == [f"{HOOK}-corrected"]
    assert "s3cret" not in said(world, "b")
    assert typed(world, "b", "spec copy a")[1:] == (
        "Nothing to do: a has no further settings to copy.",
        [],
    )


def test_an_exact_copy_follows_the_removal_of_every_setting(world):
    before = world.host("b").paths.spec.read_text()
    run(world, "b", "spec copy a")
    assert on_terminal(world, "b", "spec copy c --exact", "n\n")[0] == 3
    assert_copied(world, "b")
    run(world, "b", "spec copy c --exact")
    assert world.host("b").paths.spec.read_text() == before
    assert typed(world, "b", "diff")[0] == 0


def test_refusals_change_nothing(world):
    assert refused(world, "b", "spec copy b")["rule"] == "copy-from-self"
    assert refused(world, "b", "spec copy z")["rule"] == "member-unknown"
    world.host("a").paths.spec.write_text("etdc: {}\n")
    assert "spec.yaml is not valid" in refused(world, "b", "spec copy a", 4)["summary"]
    assert refused(world, "a", "spec copy b", 2)["code"] == "spec-invalid"
    world.off("a")
    assert refused(world, "b", "spec copy a", 4)["member"] == "a"


def test_a_range_that_needs_a_confirmation_is_completed_by_the_same_command(world):
    run(world, "b", "spec copy a")
    spec = world.host("a").paths.spec
    spec.write_text(spec.read_text().replace("10.77.", "10.78."))
    world.node("b").machine.sessions = (world.loaded("a").address,)
    status, _, notes = typed(world, "b", "spec copy a")
    assert (status, "keel network confirm" in str(notes)) == (4, True)
    run(world, "b", "network confirm")
    run(world, "b", "spec copy a")
    assert typed(world, "b", "diff")[0] == 0


# --- the status


def advice(world, at="c"):
    notes = document(world, at, "mesh status")[1]["advice"]
    return {note["code"]: note for note in notes if note["code"].startswith("member-without")}


def test_the_status_names_the_members_that_lack_settings_and_its_hint_works(world):
    notes = advice(world)
    assert [note["text"] for note in notes.values()] == [
        "alerts are set up on a, but not on b and c",
        "copies of snapshots are set up on a, but not on b and c",
        "network.ipv4_range is set on a, but no IPv4 packet of the mesh reaches b and c",
    ]
    assert typed(world, "c", "mesh status --check")[0] == 0
    follow_next(world, "c", notes["member-without-alerts"])
    assert advice(world, "a") == {}


def test_the_advice_leaves_out_a_member_that_is_down(world):
    world.off("b")
    assert advice(world)["member-without-alerts"]["text"] == "alerts are set up on a, but not on c"


def test_a_member_without_etcd_needs_alerts_but_no_copies(world):
    for name in "bc":
        run(world, name, "spec copy a")
    world.admit("x", mode="cloud")
    assert list(advice(world)) == ["member-without-alerts", "member-without-ipv4"]


def test_a_member_without_etcd_does_not_hide_that_the_copies_have_ended(world):
    world.admit("x", mode="cloud")
    run(world, "x", "spec copy a")
    run(world, "a", "mesh etcd signer move b")
    world.timers(rounds=2)
    world.leave("a")
    world.timers(*"bcx", rounds=3)
    warnings = document(world, "b", "mesh status")[1]["warnings"]
    assert "copies-ended" in [warning["code"] for warning in warnings]


def test_the_hint_asks_for_an_edit_while_the_member_with_the_setting_is_down(world):
    world.off("a")
    world.timers("b", "c")
    note = advice(world)["member-without-alerts"]
    assert note["remedy"] == "set monitor.channels in /etc/keel/spec.yaml on b and c"


# --- the join


def invited(world, inviter="a"):
    return join_line(world, "d", run(world, inviter, "mesh invite"))


def test_a_script_gets_the_settings_only_with_the_option(world):
    line = invited(world)
    assert "copy the inviter's settings" in run(world, "d", f"{line} --copy-settings --dry-run")
    status, out, err = typed(world, "d", line)
    assert status == 0
    assert "settings" not in f"{out} {err} {said(world, 'd')}"
    assert world.spec("d").monitor.channels == ()
    assert "Copied the settings of a." in run(world, "d", f"{line} --copy-settings")
    assert_copied(world, "d")


def test_a_script_on_a_terminal_is_not_asked(world):
    assert on_terminal(world, "d", invited(world), "y\n")[::2] == (0, "")
    assert world.spec("d").monitor.channels == ()


def test_etcd_starts_with_the_copied_settings(world):
    run(world, "d", f"{invited(world)} --copy-settings")
    grow(world, *"abcd")
    assert_copied(world, "d")
    assert "restart" not in said(world, "d")
    assert typed(world, "d", "diff")[0] == 0


def test_a_third_member_whose_cluster_record_arrives_before_its_first_tend_gets_no_rebuke(fresh):
    fresh.mesh("ab", spare="c")
    configure(fresh, "a")
    line = join_line(fresh, "c", run(fresh, "a", "mesh invite"))

    class Hesitating(Typed):
        def readline(self):
            fresh.tend("a")
            assert files.load_cluster(fresh.host("c")).stage is Stage.STARTING
            assert not fresh.spec("c").etcd_enabled
            return "y\n"

    status, out, _ = with_pasted_token(fresh, "c", line, Hesitating())
    assert (status, "cannot disable etcd" in out) == (0, False)
    fresh.rest(*"abc")
    assert_copied(fresh, "c")
    assert fresh.formed("abc")


def test_a_terminal_gets_an_offer_and_may_decline_it(world):
    line = invited(world)
    status, out, questions = with_pasted_token(world, "d", line, "n\n")
    assert (status, questions.count("[y/N]")) == (0, 1)
    assert "add the directory /mnt/nas/keel to backup.copies" in said(world, "d")
    assert "`keel spec copy a`" in out
    assert world.spec("d").backup.copies == ()
    assert with_pasted_token(world, "d", line, "y\n")[0] == 0
    assert_copied(world, "d")


@pytest.mark.parametrize(("inviter", "option"), [("b", ""), ("a", "--json")])
def test_there_is_no_question_without_settings_or_with_json(world, inviter, option):
    assert with_pasted_token(world, "d", f"{invited(world, inviter)} {option}", "y\n")[::2] == (
        0,
        "",
    )
