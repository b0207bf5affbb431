"""The only relay is replaced, and every member that it had connected stays in the mesh."""

import io

import pytest

from keel.mesh.channel.exchange import ETCD_PATH
from keel.mesh.invite.files import load_invites, save_invite
from keel.mesh.invite.token import parse_token
from keel.mesh.replace.replace import WAIT_SECONDS
from tests.cli.typed import Typed, streams
from tests.flow.commands import document, typed
from tests.flow.replace.relay_kit import (
    assert_recovered,
    begin,
    behind_nat,
    finish,
    join_successor,
    pass_time,
    printed,
    reconnect,
    reconnected,
    relay_dead,
    replace_line,
    successor_joined,
)
from tests.flow.replace.replace_kit import (
    command,
    commands,
    die,
    disk_of,
    join_line,
    key,
    machines,
    member_names,
    refused,
    run,
    tokens,
)

pytestmark = pytest.mark.simulated_hours


def steps(result):
    return [(one["on"], " ".join(one["command"].split()[:3])) for one in result["next"]]


def invite_states(world, name):
    return [str(invite.phase) for invite in load_invites(world.host(name))]


def on_terminal(world, at, line, answers=""):
    """Return the exit status, the output, and the questions."""
    screen = io.StringIO()
    with streams(Typed(answers), screen), pytest.MonkeyPatch.context() as patch:
        patch.setattr("sys.stdout", Typed())
        status, out, err = typed(world, at, line)
    return status, "\n".join((out, *err)), screen.getvalue()


def waiting_result(world, at):
    """What a waiting command has printed, in the form of its JSON document."""
    invite = load_invites(world.host(at))[-1]
    accept = f"keel mesh accept {invite.invite} ADDRESS:51820"
    return {
        "tokens": [{"name": "a", "token": invite.token}],
        "next": [{"on": at, "command": accept}],
    }


# --- the usual ways


@pytest.mark.parametrize("private", ["bc", "bcd"])
def test_the_printed_commands_replace_the_relay(tmp_path, private):
    world = relay_dead(tmp_path, private)
    begun = begin(world, "b")
    assert begun["unreachable"] == ["c"]
    assert steps(begun) == [
        (None, "keel mesh join"),
        ("b", "keel mesh accept"),
        ("c", "keel mesh join"),
        ("b", "keel mesh replace"),
    ]
    assert tokens(begin(world, "b")) == tokens(begun)
    for_members = join_successor(world, "b", begun)
    assert list(for_members) == ["c"]
    pass_time(world)
    assert steps(begin(world, "b")) == steps(begun)[2:]
    reconnect(world, for_members)
    finished = finish(world, *printed(begun, "mesh replace"))
    assert (finished["joined"], finished["reset"], finished["tokens"]) == (["a"], False, [])
    assert_recovered(world, f"{private}x")
    assert finish(world, "b")["next"] == finished["next"]
    run(world, *printed(finished, "mesh etcd signer move"))
    repeated = finish(world, "b")
    assert (repeated["removed"], repeated["next"]) == ([], [])


def test_each_member_that_is_cut_off_gets_a_token_of_its_own(tmp_path):
    world = relay_dead(tmp_path, "bcd")
    for_members = join_successor(world, "c", begin(world, "c"))
    assert list(for_members) == ["b", "d"]
    for host in "dy":
        status, error = document(world, host, join_line(world, host, for_members["b"]))
        assert (status, error["rule"]) == (3, "join-other-member")
    reconnect(world, for_members)
    finish(world, "c")
    assert_recovered(world, "bcdx")


def test_most_voters_suffice_and_the_other_member_reconnects_later(tmp_path):
    world = relay_dead(tmp_path, "bcde")
    for_members = join_successor(world, "b", begin(world, "b"))
    reconnect(world, {"c": for_members["c"]})
    finished = finish(world, "b")
    assert (finished["unreachable"], steps(finished)[0]) == (["e"], ("e", "keel mesh join"))
    reconnect(world, {"e": for_members["e"]})
    assert_recovered(world, "bcdex")


def test_a_mesh_without_etcd_waits_for_most_members(tmp_path):
    world = relay_dead(tmp_path, "bc", "cloud")
    for_members = join_successor(world, "b", begin(world, "b"), mode="cloud")
    begin(world, "b")
    reconnect(world, for_members)
    assert finish(world, "b")["next"] == []
    assert [member_names(world, name) for name in "bcx"] == ["abc"] * 3


def test_a_dead_senior_member_without_a_recovery_key_is_refused_before_any_work(tmp_path):
    world = relay_dead(tmp_path, "bc", "cloud_advanced", False)
    error = refused(world, "b", f"mesh replace a --from {disk_of(world, 'a')}")
    assert error["rule"] == "replace-no-right"
    assert error["remedy"] == (
        "the mesh has no recovery key, and only a can add one. If a is running and in your hands,"
        ' run `keel mesh recovery-key FILE` on a to add a recovery key. Otherwise see "Voting out'
        ' a dead senior member" in docs/reference-recovery.md. The last resort is "Moving the'
        ' data into a new mesh" in docs/reference-recovery.md'
    )


def test_the_command_waits_for_the_sync_of_a_member_that_has_just_reconnected(tmp_path):
    world = reconnected(tmp_path)
    world.host("c").paths.catching_up.touch()
    world.net.clock.after(45, world.settle)
    assert finish(world, "b")["took_over_signing"]


def test_a_member_that_falls_behind_after_the_check_is_waited_for(tmp_path):
    """A sync that began before the member reconnected has reached nobody."""
    world = reconnected(tmp_path)

    class Answer(Typed):
        def readline(self, *size):
            world.host("c").paths.catching_up.touch()
            world.net.clock.after(45, world.settle)
            return super().readline(*size)

    screen = io.StringIO()
    with streams(Answer("y\n"), screen):
        status, _, err = typed(world, "b", replace_line(world).removesuffix(" --yes"))
    assert (status, screen.getvalue().count("[y/N]")) == (0, 1), err
    assert_recovered(world, "bcx")


@pytest.mark.parametrize("skip", range(5))
def test_a_lost_request_to_a_member_that_has_just_reconnected_is_no_refusal(tmp_path, skip):
    world = reconnected(tmp_path)
    world.net.lose("request", source="b", target="c", path=ETCD_PATH, skip=skip)
    assert document(world, "b", replace_line(world))[0] in (0, 4)
    assert not finish(world, "b")["reset"]
    assert_recovered(world, "bcx")


def test_a_member_that_is_not_ready_for_long_gives_the_status_4(tmp_path):
    world = reconnected(tmp_path)
    world.host("c").paths.catching_up.touch()
    status, error = document(world, "b", replace_line(world))
    assert (status, error["rule"]) == (4, "replace-no-consent")
    world.settle()
    assert finish(world, "b")["took_over_signing"]


def test_the_dry_run_shows_that_the_token_comes_first(tmp_path):
    world = relay_dead(tmp_path)
    before = machines(world)
    _, plan = document(world, "b", f"{replace_line(world)} --dry-run")
    actions = [step["action"] for step in plan["steps"]]
    assert actions == ["make-invite", "wait", "sign-removal", "repair"]
    assert machines(world) == before


def test_the_recovery_key_is_asked_for_before_the_first_token(tmp_path):
    world = relay_dead(tmp_path)
    assert refused(world, "b", "mesh replace a")["rule"] == "replace-no-signer"
    error = refused(world, "b", f"mesh replace a --from {disk_of(world, 'a')}")
    assert error["rule"] == "replace-no-right"


# --- on a terminal


def test_on_a_terminal_one_command_asks_once_waits_and_finishes(tmp_path):
    world = relay_dead(tmp_path)
    for_members = {}
    clock = world.net.clock
    clock.after(
        300, lambda: for_members.update(join_successor(world, "b", waiting_result(world, "b")))
    )
    clock.after(600, lambda: reconnect(world, for_members))
    line = replace_line(world).removesuffix(" --yes")
    status, output, questions = on_terminal(world, "b", line, "y\n")
    assert (status, questions.count("[y/N]")) == (0, 1), output
    assert parse_token(output).invite == load_invites(world.host("b"))[0].invite
    assert_recovered(world, "bcx")


def test_a_waiting_command_ends_when_its_token_is_cancelled(tmp_path):
    world = relay_dead(tmp_path)
    invite = begin(world, "b")["tokens"][0]["invite"]
    world.net.clock.after(100, lambda: run(world, "b", f"mesh invite --cancel {invite}"))
    assert on_terminal(world, "b", replace_line(world))[0] == 4
    assert invite_states(world, "b") == ["cancelled"]


def test_a_waiting_command_gives_up_after_an_hour(tmp_path):
    world = successor_joined(tmp_path)
    world.net.clock.after(100, lambda: world.net.clock.leap(WAIT_SECONDS))
    assert on_terminal(world, "b", replace_line(world))[0] == 4
    assert not world.loaded("b").view.removed


def test_a_waiting_command_outlasts_another_members_command(tmp_path):
    world = successor_joined(tmp_path)
    node = world.net.nodes["c"]

    def interrupted_on_c():
        reconnect(world, world.tokens)
        node.effects.crash_on = lambda effect: effect.startswith("disk ") and "roster" in effect
        assert node.dies(lambda: finish(world, "c", line))
        node.new_life()

    line = replace_line(world, f"a~{world.loaded('a').key[:4]}")
    world.net.clock.after(100, interrupted_on_c)
    world.net.clock.after(400, lambda: finish(world, "c", line))
    assert on_terminal(world, "b", replace_line(world))[0] == 0
    assert_recovered(world, "bcx")


# --- naming a member that may be running


@pytest.mark.parametrize("names", ["a c", "c"])
def test_naming_an_unreachable_member_says_why_it_may_be_running(tmp_path, names):
    world = relay_dead(tmp_path, "bc", "cloud")
    line = replace_line(world, names).removesuffix(" --yes")
    before = machines(world)
    status, _, questions = on_terminal(world, "b", line, "n\n")
    assert (status, machines(world)) == (3, before)
    assert "c, which may be running" in questions
    caution = document(world, "b", f"{line} --dry-run")[1]["cautions"][-1]
    assert "through a" in caution
    assert caution.endswith(f"keel mesh replace a --key {key(world)}")


def test_a_member_that_is_dead_too_is_named_after_the_successor_has_joined(tmp_path):
    world = successor_joined(tmp_path)
    die(world, "c")
    finished = finish(world, "b", replace_line(world, "a c"))
    assert (finished["reset"], list(tokens(finished))) == (True, ["c"])
    assert member_names(world, "b") == "ab"


def test_a_hint_names_the_silent_relay_and_not_the_members_behind_it(tmp_path):
    world = relay_dead(tmp_path, "bcd")
    die(world, "d")
    error = refused(world, "b", f"mesh replace d --key {key(world)}")
    assert commands(error["remedy"]) == ["mesh status", "mesh replace a d --key FILE"]


# --- a relay that is not dead


def test_an_isolated_member_cannot_remove_a_healthy_relay(tmp_path):
    world = behind_nat(tmp_path)
    world.net.cut("a", "b")
    pass_time(world, 2)
    for_members = join_successor(world, "b", begin(world, "b"))
    begin(world, "b")
    reconnect(world, for_members)
    error = refused(world, "b", replace_line(world).removesuffix(" --yes"))
    assert error["rule"] == "replace-answers"
    world.net.heal()
    pass_time(world, 2)
    die(world, "x")
    pass_time(world)
    run(world, "b", command(error["remedy"], "mesh remove"))
    assert_recovered(world, "bca")


def test_the_token_is_cancelled_when_the_relay_is_back(tmp_path):
    world = relay_dead(tmp_path)
    begin(world, "b")
    world.boot("a")
    pass_time(world, 2)
    assert invite_states(world, "b") == ["cancelled"]
    assert_recovered(world, "bca")


def test_a_relay_that_comes_back_after_the_join_is_removed_only_when_it_is_off_again(tmp_path):
    world = reconnected(tmp_path)
    world.boot("a")
    pass_time(world, 2)
    error = refused(world, "b", replace_line(world).removesuffix(" --yes"))
    assert error["rule"] == "replace-answers"
    die(world, "a")
    pass_time(world, 2)
    finish(world, "b")
    assert_recovered(world, "bcx")


# --- a successor that fails


@pytest.mark.parametrize("arrange", [successor_joined, reconnected])
def test_a_successor_that_dies_is_replaced_together_with_the_relay(tmp_path, arrange):
    world = arrange(tmp_path)
    die(world, "x")
    pass_time(world)
    on, both = printed(begin(world, "b"), "mesh replace")
    reconnect(world, join_successor(world, on, begin(world, on, both), host="y"))
    assert len(finish(world, on, both)["removed"]) == 2
    assert_recovered(world, "bcy")


def test_a_successor_that_cannot_relay_is_reported(tmp_path):
    world = successor_joined(tmp_path)
    world.host("x").paths.cannot_relay.touch()
    error = refused(world, "b", replace_line(world).removesuffix(" --yes"))
    assert error["rule"] == "replace-no-relay"


def test_the_successors_join_prints_the_same_tokens_again(tmp_path):
    world = successor_joined(tmp_path)
    line = join_line(world, "x", load_invites(world.host("b"))[0].token)
    assert tokens(document(world, "x", line)[1]) == world.tokens
    reconnect(world, world.tokens)
    assert tokens(document(world, "x", line)[1]) == {}


def test_the_token_of_a_removed_member_admits_nobody(tmp_path):
    world = successor_joined(tmp_path)
    finish(world, "b", replace_line(world, "a c"))
    status, error = document(world, "c", join_line(world, "c", world.tokens["c"]))
    assert (status, error["rule"]) == (3, "join-key-removed")
    assert [one["command"] for one in error["next"]] == ["keel mesh leave"]


def test_a_members_sync_does_not_break_its_join(tmp_path):
    world = successor_joined(tmp_path)
    world.net.lose("request", source="c", target="x")
    world.net.clock.after(5, lambda: world.up("c"))
    reconnect(world, world.tokens)
    finish(world, "b")


# --- both sides at once


@pytest.mark.parametrize("finisher", "bc")
def test_the_other_side_cancels_its_token(tmp_path, finisher):
    world = relay_dead(tmp_path)
    begin(world, "c")
    reconnect(world, join_successor(world, "b", begin(world, "b")))
    assert invite_states(world, "c") == ["cancelled"]
    assert finish(world, finisher)["took_over_signing"]
    assert not any(finish(world, name)["removed"] for name in "bc")
    assert_recovered(world, "bcx")


def test_the_other_side_knows_the_old_machine_before_a_sync_has_cancelled_its_token(tmp_path):
    world = relay_dead(tmp_path)
    begin(world, "c")
    (unused,) = load_invites(world.host("c"))
    reconnect(world, join_successor(world, "b", begin(world, "b")))
    save_invite(world.host("c"), unused)
    assert finish(world, "c")["took_over_signing"]
    assert invite_states(world, "c") == ["cancelled"]


def test_of_two_new_machines_the_later_one_is_to_be_removed(tmp_path):
    world = relay_dead(tmp_path)
    for_members = join_successor(world, "b", begin(world, "b"))
    join_successor(world, "c", begin(world, "c"), host="y")
    reconnect(world, for_members)
    pass_time(world)
    finished = finish(world, "b")
    die(world, "y")
    pass_time(world)
    run(world, *printed(finished, "mesh remove"))
    assert_recovered(world, "bcx")


def test_two_tokens_do_not_block_each_other_when_the_sides_meet_in_another_way(tmp_path):
    world = relay_dead(tmp_path)
    begun = [begin(world, name) for name in "bc"]
    world.net.nodes["b"].nat = "open"  # a forwarded port
    document(world, "c", f"mesh sync --at b={world.net.nodes['b'].endpoint(51820)}")
    pass_time(world)
    finished = finish(world, "b")
    assert (finished["removed"], tokens(finished)) == (["a"], tokens(begun[0]))


# --- a mesh with a past


def test_the_successor_is_replaced_in_turn_by_a_member_that_has_rebooted(tmp_path):
    world = reconnected(tmp_path)
    finish(world, "b")
    assert_recovered(world, "bcx")
    run(world, "b", "mesh etcd signer move a")
    run(world, "b", "mesh rotate-key")
    pass_time(world)
    die(world, "x")
    world.boot("c")
    pass_time(world, 2)
    reconnect(world, join_successor(world, "c", begin(world, "c"), host="y"))
    finish(world, "c")
    assert_recovered(world, "bcy")


def test_a_member_keeps_its_name_whatever_its_spec_says(tmp_path):
    world = successor_joined(tmp_path)
    spec = world.host("c").paths.spec
    spec.write_text(spec.read_text().replace("name: c", "name: b"))
    reconnect(world, world.tokens)
    assert world.member("x", "c").names == {"c"}


def test_nothing_waits_for_a_successor_if_the_relay_is_removed_and_most_members_respond(tmp_path):
    world = relay_dead(tmp_path, "bcd", "cloud")
    run(world, "b", f"mesh remove a --key {key(world)}")
    finished = finish(world, "b")
    assert steps(finished) == [(None, "keel mesh join"), ("c", "keel mesh join")]


def test_the_successor_of_a_relay_that_was_already_removed_prints_the_tokens(tmp_path):
    world = relay_dead(tmp_path, "bc", "cloud")
    typed(world, "b", f"mesh remove a --key {key(world)}")
    run(world, "b", "network confirm")
    reconnect(world, join_successor(world, "b", begin(world, "b"), mode="cloud"))
    finish(world, "b")
    assert [member_names(world, name) for name in "bcx"] == ["abc"] * 3


def test_a_survivor_that_restarts_while_it_is_cut_off_prints_a_new_token(tmp_path):
    """It cannot ask another member whether the old token was used, so it would refuse that one."""
    world = relay_dead(tmp_path)
    first = begin(world, "b")
    world.off("b")
    world.boot("b")
    world.settle()
    second = begin(world, "b")
    assert tokens(second) != tokens(first)
    assert tokens(begin(world, "b")) == tokens(second)
    assert sorted(invite_states(world, "b")) == ["cancelled", "unused"]
    assert list(join_successor(world, "b", second)) == ["c"]
