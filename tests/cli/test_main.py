import errno
import io
import json
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from keel.cli.command_tree import TREE
from keel.cli.command_types import RESUME, Command, Entry, Group, Report, argument
from keel.cli.invite import invite
from keel.cli.parser import build, parse
from keel.cli.suggest import CONSENTS, NEVER_GUESSED, OTHER_TOOLS
from keel.entrypoints.command import main
from keel.results.errors import Exit, KeelError, LockHeld, PeerError, Refused, SpecError, UsageError
from keel.system.console import StderrConsole
from keel.values.record_types import replace
from tests.cases import cases
from tests.cli.typed import Typed
from tests.fakes.net import FakeNet


def tree(answer, *, needs_root=True):
    """Return a tree with one command. `answer` is its result, its exception or its function."""

    def run(host, *, word, dry_run):
        if isinstance(answer, BaseException):
            raise answer
        assert isinstance(answer, Report | Iterator)
        return answer

    act = Command(
        example="keel group act",
        arguments=(argument("word", "WORD", "", nargs="?"),),
        run=answer if callable(answer) else run,
        changes=True,
        needs_root=needs_root,
    )
    entry = Entry("act", "acts", lambda: act)
    group = Group(name="group", summary="words", description="Words.", children=(entry,))
    return Group(name="keel", summary="a tree", description="A tree.", children=(group,))


@dataclass
class Ran:
    status: int
    stdout: str
    stderr: str


@pytest.fixture
def run(tmp_path):
    node = FakeNet(tmp_path).node("a")

    def run(answer, *argv, root=True, needs_root=True, out=None, err=None):
        node.machine.root = root
        out, err = out or io.StringIO(), err or io.StringIO()
        status = main(
            argv or ("group", "act"),
            stdout=out,
            stderr=err,
            tree=tree(answer, needs_root=needs_root),
            make_host=lambda chosen, stderr: node.host,
        )
        return Ran(status, out.getvalue(), err.getvalue())

    return run


def test_data_goes_to_stdout_and_notes_to_stderr(run):
    ran = run(Report(text="data", notes=("a note",)))
    assert (ran.status, ran.stdout, ran.stderr) == (0, "data\n", "keel: a note\n")


LONG = "word " * 20 + "end"


@pytest.mark.parametrize("terminal", ["out", "err"])
def test_only_the_stream_that_is_a_terminal_is_wrapped(run, monkeypatch, terminal):
    monkeypatch.setenv("COLUMNS", "80")
    ran = run(Report(text=LONG, notes=(LONG,)), **{terminal: Typed()})
    assert (LONG in ran.stdout, LONG in ran.stderr) == (terminal == "err", terminal == "out")


def test_json_is_not_wrapped_on_a_terminal(run, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    ran = run(Report(document={"a": LONG}), "group", "act", "--json", out=Typed())
    assert json.loads(ran.stdout) == {"a": LONG}


def test_with_json_the_document_replaces_the_text(run):
    ran = run(Report(text="data", document={"a": 1}), "group", "act", "--json")
    assert json.loads(ran.stdout) == {"a": 1}


def test_several_reports_are_printed_in_order_and_the_last_sets_the_exit_status(run):
    ran = run(iter((Report(text="first"), Report(text="last", exit=Exit.INCOMPLETE))))
    assert (ran.status, ran.stdout) == (4, "first\nlast\n")


@pytest.mark.parametrize(
    "answer",
    [
        Report(text="data"),
        Report(notes=("a note",)),
        LockHeld(7, "the mesh"),
        KeyboardInterrupt(),
    ],
    ids=["data", "a note", "an error", "an interrupt"],
)
def test_the_progress_line_is_cleared_before_other_output(tmp_path, answer):
    def wait(host, **_):
        host.console.waiting("keel: waiting for b")
        if isinstance(answer, BaseException):
            raise answer
        yield answer
        host.console.waiting("keel: waiting for c")

    terminal = Typed()
    host = FakeNet(tmp_path).node("a").host
    host = replace(host, console=StderrConsole(host.clock, terminal))
    main(
        ("group", "act"),
        stdout=terminal,
        stderr=terminal,
        tree=tree(wait),
        make_host=lambda chosen, stderr: host,
    )
    for line in terminal.getvalue().split("\n"):
        assert "waiting" not in line.rpartition("\r\x1b[K")[2]


ERRORS: dict[str, tuple[KeelError, int]] = {
    "usage": (UsageError("no", command="keel group act"), 2),
    "spec": (SpecError("node.name", "odd"), 2),
    "refused": (Refused("some-rule", "not that", "do this"), 3),
    "incomplete": (PeerError("b", "timeout", "did not answer"), 4),
    "locked": (LockHeld(7, "the mesh"), 5),
}


@pytest.mark.parametrize(("error", "status"), ERRORS.values(), ids=ERRORS)
def test_an_error_prints_two_lines_and_sets_its_exit_status(run, error, status):
    ran = run(error)
    assert ran.status == status
    assert ran.stdout == ""
    assert ran.stderr == f"keel: error: {error.summary()}\nkeel: hint: {error.remedy()}\n"


def test_with_json_an_error_is_a_document_on_stdout(run):
    ran = run(Refused("some-rule", "not that", "do this"), "group", "act", "--json")
    assert (ran.status, ran.stderr) == (3, "")
    assert json.loads(ran.stdout) == {
        "code": "refused",
        "rule": "some-rule",
        "summary": "not that",
        "remedy": "do this",
        "next": [],
    }


def test_a_peers_error_names_the_member(run):
    ran = run(PeerError("b", "timeout", "did not answer"), "group", "act", "--json")
    found = json.loads(ran.stdout)
    assert (found["member"], found["rule"]) == ("b", "timeout")


def test_a_user_who_is_not_root_is_refused_before_the_command_runs(run):
    ran = run(AssertionError("ran"), root=False)
    assert ran.status == 77
    assert "sudo" in ran.stderr


def test_a_command_that_reads_only_public_files_needs_no_root(run):
    assert run(Report(), root=False, needs_root=False).status == 0


def test_an_interrupt_says_how_to_continue(run):
    ran = run(KeyboardInterrupt())
    assert ran.status == 130
    assert "run the same command again to continue" in ran.stderr


def test_a_bug_propagates_to_the_outermost_handler(run):
    with pytest.raises(ZeroDivisionError):
        run(ZeroDivisionError())


USAGE = {
    "no-command": (("group",), "`keel group` needs one of these commands: act"),
    "unknown-word": (("group", "sing"), "unknown command `keel group sing`. The commands are: act"),
    "cut-short": (("group", "act", "--dry"), "unrecognized arguments: --dry"),
    "unknown-option": (("group", "act", "--loud"), "unrecognized arguments: --loud"),
    "color": (("--color", "pink", "group", "act"), "--color"),
    "variable-not-set": (("group", "act", ""), "the value after `act` is empty"),
    "option-of-a-variable-not-set": (("group", "act", "--color="), "--color"),
}


@pytest.mark.parametrize(("argv", "said"), USAGE.values(), ids=USAGE)
def test_a_usage_error_exits_with_2_and_points_to_the_help(run, argv, said):
    ran = run(AssertionError("ran"), *argv)
    assert ran.status == 2
    assert said in ran.stderr
    assert "--help`" in ran.stderr


ELSEWHERE = {
    "sibling-looks-like-it": (("mesh", "etcd", "remove"), "keel mesh remove"),
    "group": (("etcd", "status"), "keel mesh etcd status"),
    "slip-of-a-group": (("mesh", "ectd", "status"), "keel mesh etcd status"),
    "another-tools-word": (("init",), "keel mesh create"),
    "another-tools-word-in-its-group": (("mesh", "etcd", "members"), "keel mesh etcd status"),
    "another-tools-word-and-one-of-keels": (("mesh", "list"), "keel mesh status"),
    "help": (("help", "mesh"), ""),
    "misspelt-option": (("mesh", "status", "--jsn"), "keel mesh status --json"),
    "option-too-early": (("--json", "mesh", "status"), "keel mesh status --json"),
    "option-without-dashes": (("mesh", "invite", "list"), "keel mesh invite --list"),
    "option-with-a-value": (("mesh", "invite", "--lif=3h"), "keel mesh invite --life"),
    "argument-too-many": (("mesh", "status", "web-3"), ""),
    "option-of-a-group": (("mesh", "--jsn"), ""),
    "nothing-like-it": (("mesh", "status", "--zzz"), ""),
    "no-word-like-it": (("mesh", "xyzzy"), ""),
    "word-left-out": (("invite",), "keel mesh invite"),
    "slip-of-a-sibling": (("mesh", "statuz"), "keel mesh status"),
    "misspelt-option-that-is-required": (
        ("mesh", "trust", "add", "--rott", "X"),
        "keel mesh trust add --root",
    ),
    "misspelt-option-and-a-name-left-out": (
        ("mesh", "remove", "--stole"),
        "keel mesh remove --stolen",
    ),
    "nothing-like-it-and-a-name-left-out": (("mesh", "remove", "--zzz"), ""),
    "option-of-keel-as-a-word": (("version",), "keel --version"),
    "option-of-keel-as-a-word-of-a-group": (("mesh", "version"), "keel --version"),
    "misspelt-option-of-keel": (("--verson",), "keel --version"),
    "file-of-a-token": (("mesh", "join", "token.txt"), "keel mesh join --token-file FILE"),
    "stdin-for-a-token": (("mesh", "join", "-"), "keel mesh join --token-file FILE"),
    "misspelt-option-of-join": (
        ("mesh", "join", "--tokn-file", "x"),
        "keel mesh join --token-file",
    ),
    "who-is-to-leave": (("mesh", "leave", "--yes", "web-3"), "keel mesh remove web-3"),
    "rename-is-no-slip-of-remove": (("mesh", "rename", "web-3"), ""),
    "nor-is-remove-of-itself": (("mesh", "removee", "web-3"), ""),
    "nor-is-leaf-of-leave": (("mesh", "leaf"), ""),
    "nor-is-recovery-of-recover": (("mesh", "etcd", "recovery"), ""),
    "consent-is-not-guessed": (("mesh", "remove", "web-3", "--without-quorun"), ""),
}


@pytest.mark.parametrize(("argv", "meant"), ELSEWHERE.values(), ids=ELSEWHERE)
def test_a_usage_error_suggests_the_intended_command(argv, meant):
    with pytest.raises(UsageError) as wrong:
        parse(TREE, argv)
    guess = f"did you mean `{meant}`? If not, " if meant else ""
    assert wrong.value.remedy().startswith(f"{guess}see `keel")


@cases(
    "argv, said",
    {
        "join": (("mesh", "join", "eel1.Ab3d"), "The command prompts for the token"),
        "leave": (("mesh", "leave", "Ab3d"), "always removes the node that it runs on"),
    },
)
def test_an_unexpected_operand_is_explained_and_not_echoed(argv, said):
    with pytest.raises(UsageError) as wrong:
        parse(TREE, argv)
    assert said in wrong.value.summary()
    assert "Ab3d" not in wrong.value.summary()


@pytest.mark.parametrize(
    ("argv", "helps"),
    [(("help",), "keel"), (("help", "mesh"), "keel mesh"), (("mesh", "help", "no"), "keel mesh")],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_the_word_help_points_to_the_help_option(argv, helps):
    with pytest.raises(UsageError) as wrong:
        parse(TREE, argv)
    assert wrong.value.remedy() == f"see `{helps} --help`"


def test_the_commands_and_options_that_are_never_suggested_exist():
    assert set(TREE.paths()) >= NEVER_GUESSED
    options = {name for item in TREE.paths().items() for name in build(*item).long_options()}
    assert options >= CONSENTS


def test_every_command_suggested_for_another_tools_word_exists():
    paths = {path for meant in OTHER_TOOLS.values() for path in meant}
    assert paths <= set(TREE.paths())


def test_a_token_in_the_place_of_a_command_is_not_echoed(run):
    said = run(AssertionError("ran"), "group", "keel1.Ab3d")
    assert "do not put a token on the command line" in said.stderr
    assert "Ab3d" not in said.stderr


def test_a_long_mistyped_word_is_truncated_in_the_error(run):
    assert len(run(AssertionError("ran"), "group", "x" * 100_000).stderr) < 3000


class Unwritable(io.StringIO):
    """A stream on a full disk."""

    def write(self, text):
        raise OSError(errno.ENOSPC, "No space left on device")

    def fileno(self):
        return self.file.fileno()


@pytest.fixture
def unwritable(tmp_path):
    made = Unwritable()
    with (tmp_path / "full").open("w") as made.file:
        yield made


UNTAKEN = {
    "text": (("group", "act"), 4, "cannot write to standard output: no space left"),
    "a document": (("group", "act", "--json"), 4, "cannot write to standard output: no space left"),
    "an error's document": (("group", "--json"), 2, "unrecognized arguments: --json"),
}


@pytest.mark.parametrize(("argv", "status", "said"), UNTAKEN.values(), ids=UNTAKEN)
def test_an_unwritable_stdout_is_reported_as_an_error(run, unwritable, argv, status, said):
    ran = run(Report(text="data", document={}), *argv, out=unwritable)
    assert ran.status == status
    assert said in ran.stderr


def test_an_unwritable_stderr_does_not_change_the_exit_status(run, unwritable):
    ran = run(Report(text="data", notes=("a note",)), err=unwritable)
    assert (ran.status, ran.stdout) == (0, "data\n")


COLORS = {
    "always": (("--color=always", "group"), True),
    "two words": (("group", "--color", "always"), True),
    "the last counts": (("--color", "always", "group", "--color=never"), False),
    "none": (("group",), False),
    "no such colour": (("group", "--color=pink"), False),
}


@pytest.mark.parametrize(("argv", "coloured"), COLORS.values(), ids=COLORS)
def test_the_color_option_also_applies_to_usage_errors(run, argv, coloured):
    assert ("\x1b[" in run(AssertionError("ran"), *argv).stderr) == coloured


def test_an_interrupted_invite_is_not_described_as_resumable():
    assert "--list" in invite.resume
    assert RESUME not in invite.resume


def test_an_unknown_option_names_the_help_of_its_own_command(run):
    assert "see `keel group act --help`" in run(AssertionError("ran"), "group", "act", "--x").stderr


def test_common_options_count_before_between_and_after_the_words():
    assert parse(TREE, ("--color=always", "mesh", "status", "-v")).verbose
    call = parse(TREE, ("-v", "mesh", "--color", "never", "status"))
    flags = {"long": False, "check": False, "watch": False, "wait": None, "html": None}
    assert (call.verbose, call.color, call.options) == (True, "never", flags)


def test_help_shows_the_example(run, capsys):
    assert run(AssertionError("ran"), "group", "act", "--help").status == 0
    assert "example:\n  keel group act" in capsys.readouterr().out


def test_a_dangerous_option_is_not_suggested_for_a_bare_word():
    with pytest.raises(UsageError) as wrong:
        parse(TREE, ("mesh", "remove", "b", "one-voter"))
    assert "--one-voter" not in wrong.value.remedy()


def test_only_a_parameter_makes_a_command_preview_or_heed_json():
    def with_locals(host):
        dry_run = as_json = host
        return dry_run, as_json

    def with_parameters(host, *, dry_run, as_json):
        return host, dry_run, as_json

    for run, expected in ((with_locals, False), (with_parameters, True)):
        command = Command(run=run, example="")
        assert (command.previews, command.heeds_json) == (expected, expected)
