"""No output for people is wider than the terminal, apart from single commands and tokens.

The commands come from the command tree, so a new command is covered without a change here. Each
command line runs on a very wide terminal first, and then on the narrow ones, always on the same
simulated mesh. The wide terminal shows which words and commands must stay whole.
"""

import io
import re
import shlex
import shutil
import sys
from contextlib import chdir, redirect_stdout
from functools import partial

import pytest

from keel.cli.command_tree import TREE
from keel.entrypoints.command import main
from keel.mesh.invite.token import encode_token
from keel.results.errors import Exit
from keel.system.console import StderrConsole
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.cases import cases
from tests.cli.manual_kit import VERBS
from tests.cli.typed import Typed, streams
from tests.flow.arranged import arranged
from tests.flow.growing import three_voters
from tests.flow.replace.relay_kit import relay_dead
from tests.flow.replace.replace_kit import die, run

WIDE, NARROW = 2000, (80, 56)
ESCAPE = re.compile(r"\x1b\[[0-9;]*[mK]")
PROGRESS = re.compile(r"[^\r\n]*\r")
UNQUOTED = r"(?<!usage: )keel (?:mesh|spec|network|diff)\b(?: \S+)*$"
WORD = re.compile(rf"(?m){UNQUOTED}|^\S+: keel1\.\S+|(?:`[^`\n]+`|\S)+")
"""A command counts as one word, and so does a token with its node's name."""
SINGLE = re.compile(rf" *(?:keel: )?(?:\w+: |- )?(?:{UNQUOTED}|(?:`[^`\n]+`|\S)+)")
"""A line that cannot be shorter."""
CODE = ("keel mesh etcd env", "keel spec show")
"""These commands print code, which is never wrapped."""

KEY = "../a-recovery.key"
ARGUMENTS = {
    "keel mesh create": ("--recovery-key new.key",),
    "keel mesh invite": ("", "--list"),
    "keel mesh join": ("--token-file token",),
    "keel mesh leave": ("", "--one-voter"),
    "keel mesh remove": ("c", f"c --stolen --key {KEY} --confirm c"),
    "keel mesh replace": (f"c --key {KEY}", f"c --key {KEY} --yes"),
    "keel mesh recovery-key": ("recovery.key",),
    "keel mesh status": ("", "--long", "--color always"),
    "keel mesh checks": ("",),
    "keel mesh page": ("--port 0x",),  # With a valid port, the command runs until Ctrl-C.
    "keel mesh log": ("",),
    "keel mesh etcd status": ("",),
    "keel mesh etcd credentials": ("", "app --out app"),
    "keel mesh etcd backup list": ("",),
    "keel mesh etcd rotate-ca": ("", "start"),
    "keel mesh etcd replace-ca-now": ("", "--confirm a"),
    "keel mesh etcd restore": ("snapshot.db",),
    "keel mesh trust add": ("--root b",),
    "keel spec check": ("",),
    "keel spec copy": ("b",),
    "keel diff": ("",),
}
"""The arguments for the commands whose example does not suit the simulated mesh."""
COSTLY = ("keel mesh etcd replace-ca-now --confirm a",)
"""The command lines that send too many requests for a quick test."""


@arranged
def healthy(scratch):
    """a, b and c are voters, and d has a token. a has a snapshot, which lacks a key."""
    world = three_voters(scratch)
    shutil.copy(run(world, "a", "mesh etcd backup now"), scratch / "a/snapshot.db")
    world.host("a").etcd_at(LOCALHOST).put(b"later", b"than the snapshot")
    (scratch / "d/token").write_text(encode_token(world.invite("a")))
    return world


@arranged
def one_dead(scratch):
    world = healthy(scratch)
    die(world, "c")
    world.timers("a", "b", rounds=4)
    return world


@arranged
def no_quorum(scratch):
    world = one_dead(scratch)
    die(world, "b")
    world.timers("a", rounds=4)
    return world


BAD_SCENES = {
    "one dead": (one_dead, "a", ("mesh remove", "mesh replace", "mesh leave", "mesh etcd restart")),
    "no quorum": (no_quorum, "a", ("mesh replace", "mesh etcd reset", "mesh etcd form")),
    "no member": (healthy, "d", ("mesh create", "mesh join", "mesh invite")),
}
"""A world, the node on which to type, and the commands to type besides `INSPECTING`."""
INSPECTING = ("mesh status", "mesh doctor", "mesh log", "mesh etcd status", "mesh etcd tend")


def runs():
    """Every command runs in the healthy mesh, with a dry run, and some also in the bad scenes."""
    for path, command in VERBS:
        example = command.example.removeprefix(path).replace("--dry-run", "")
        lines = [" ".join((path, *each.split())) for each in ARGUMENTS.get(path, (example,))]
        for line in (*lines, f"{lines[-1]} --dry-run") if command.changes else lines:
            marks = [pytest.mark.simulated_hours] if line in COSTLY else []
            yield pytest.param(healthy, "a", line, id=line, marks=marks)
        for scene, (arrange, name, commands) in BAD_SCENES.items():
            if path.removeprefix("keel ") in (*INSPECTING, *commands):
                yield from (pytest.param(arrange, name, one, id=f"{one}, {scene}") for one in lines)


class Operator(Typed):
    """Answers no to every question. The terminal echoes the answer."""

    def readline(self, *_):
        sys.stderr.write("n\n")
        return "n\n"


def shown(line, columns, host=None, stream=Typed):
    """Return the exit status, standard output and standard error. Questions are answered no."""
    out, err = stream(), stream()
    host = host and replace(host, console=StderrConsole(host.clock, err))
    with pytest.MonkeyPatch.context() as process, streams(Operator(), err), redirect_stdout(out):
        process.setenv("COLUMNS", str(columns))
        status = main(shlex.split(line)[1:], stdout=out, stderr=err, make_host=lambda *_: host)
    return status, ESCAPE.sub("", out.getvalue()), ESCAPE.sub("", err.getvalue())


def in_scene(scratch, arrange, name, line):
    """Return a function like `shown`, which starts from the same mesh in each call."""

    def show(columns, stream=Typed):
        shutil.rmtree(scratch)
        world = arrange(scratch)
        with chdir(scratch / name):
            return shown(line, columns, world.host(name), stream)

    return show


def too_wide(text, columns):
    return [one for one in text.splitlines() if len(one) > columns and not SINGLE.fullmatch(one)]


def broken(wide, text):
    """Return the words and commands that a wide terminal has, but no line of the text."""
    return {word for word in WORD.findall(PROGRESS.sub("", wide)) if word not in text}


def assert_fits(show, *, prints_code=False):
    """Return the exit status."""
    status, wide_out, wide_err = show(WIDE)
    for columns in NARROW:
        same_status, out, err = show(columns)
        assert same_status == status
        assert out == wide_out if prints_code else too_wide(out, columns) == []
        assert too_wide(err, columns) == []
        assert broken(wide_out, out) | broken(wide_err, err) == set()
    return status


def test_the_checks_find_a_wide_line_and_a_broken_command():
    text = "keel: hint: run `keel mesh status --long`\n  1. on b: keel mesh join --no-etcd"
    assert too_wide(text, 20) == text.splitlines()
    assert broken(text, text.replace(" --", "\n--")) == {
        "`keel mesh status --long`",
        "keel mesh join --no-etcd",
    }


def test_the_arguments_belong_to_commands():
    assert set(ARGUMENTS) <= set(TREE.paths())


@pytest.mark.parametrize("path", TREE.paths())
def test_help_and_usage_errors_fit(path):
    lines = {f"{path} --help": Exit.DONE, f"{path} --no-such-option --color always": Exit.USAGE}
    if path not in dict(VERBS):
        lines |= {path: Exit.USAGE, f"{path} statuz": Exit.USAGE}
    for line, status in lines.items():
        assert assert_fits(partial(shown, line)) == status


@pytest.mark.parametrize(("arrange", "name", "line"), list(runs()))
def test_a_command_fits(tmp_path, arrange, name, line):
    assert_fits(in_scene(tmp_path, arrange, name, line), prints_code=line in CODE)


def interrupt():
    raise KeyboardInterrupt


def relay_dead_and_impatient(scratch):
    world = relay_dead(scratch)
    world.net.clock.after(120, interrupt)
    return world


@pytest.mark.simulated_hours
def test_the_steps_and_the_token_of_a_waiting_replacement_fit(tmp_path):
    line = f"keel mesh replace a --key {KEY} --yes"
    show = in_scene(tmp_path, relay_dead_and_impatient, "b", line)
    assert_fits(show)
    assert re.search(r"(?m)^a: keel1\.\S+$", show(80)[1])


def test_the_table_of_the_status_keeps_its_columns_on_a_narrow_terminal(tmp_path):
    lines = in_scene(tmp_path, healthy, "a", "keel mesh status")(40)[1].splitlines()
    header = next(line for line in lines if "PATH" in line)
    assert lines[lines.index(header) + 1].index("this node") == header.index("PATH")


@cases(
    "line",
    {
        "a token": "keel mesh invite",
        "paths": f"keel mesh etcd credentials app --out '{'a long name ' * 8}'",
    },
)
def test_a_value_is_the_same_on_a_terminal_and_in_a_pipe(tmp_path, line):
    show = in_scene(tmp_path, healthy, "a", line)
    status, value, _ = show(56)
    assert (status, value) == (0, show(56, io.StringIO)[1])
    assert len(value) > 56


@cases(
    "line",
    {"a table": "keel mesh doctor", "an error": "keel mesh remove c", "status": "keel mesh status"},
)
def test_the_width_of_a_terminal_does_not_change_a_pipe(tmp_path, line):
    show = in_scene(tmp_path, no_quorum, "a", line)
    _, out, err = show(56, io.StringIO)
    assert (out, err) == show(WIDE, io.StringIO)[1:]
    assert too_wide(out + err, 56)
