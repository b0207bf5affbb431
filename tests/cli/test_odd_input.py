"""No value on any command line ends in "a bug in keel".

The commands and their arguments come from the command tree, so a new one is covered without a
change here. Each argument gets every odd value, beside a seeded choice of the other arguments with
ordinary values. The commands really run, on the signer of a simulated cluster.
"""

import gzip
import io
import os
import random
import traceback
from itertools import count

import pytest

from keel.cli.command_tree import TREE
from keel.cli.parser import build
from keel.entrypoints.command import main
from keel.results.errors import Exit
from tests.cli.manual_kit import VERBS
from tests.cli.typed import piped, streams
from tests.fakes import age
from tests.flow.arranged import arranged
from tests.flow.growing import three_voters

PASSPHRASE = b"four random words are easy\n"
NOISE = random.Random(0).randbytes(4096)
FILES = {
    "passphrase": PASSPHRASE,
    "empty": b"",
    "noise": NOISE,
    "zeros": bytes(1 << 21),
    "utf-16": "f\u00fcnf W\u00f6rter\r\n".encode("utf-16")[:-1],
    "latin-1": "f\u00fcnf einfache W\u00f6rter\r\n".encode("latin-1"),
    "truncated.gz": gzip.compress(NOISE)[:100],
    "name\udce9": PASSPHRASE,
}
PIPE = "<(noise)"
ODD_WORDS = (
    *(" ", "b\r", "b\nc", "B", "'b'", "-", ".", "..", "b,c", "b~", "~", "%s{0}$x", "\x1b[A"),
    *("\ufeffb", "e\u0301", "\u0130", "\u00b2", "\udcff", "0", "9" * 5000, "x" * 100_000),
    *("[::1]", "[", "::1%", "fe80::1%eth0", "::/0", "192.0.2.1"),
)
ODD_PATHS = (
    *FILES,
    *("directory", "directory/", "missing/new", "empty/below", "loop", "dangling", "link", PIPE),
    *(
        "~/new",
        "~no-such-user/new",
        "new name",
        "new\udcff",
        "n" * 255,
        "n" * 256,
        f"{'n' * 200}/" * 21,
    ),
)
ORDINARY = {
    "NAME": ("b",),
    "NODE": ("b",),
    "USER": ("postgres",),
    "TIME": ("30m",),
    "ADDRESS:PORT": ("203.0.113.7:51820",),
    "NAME=ADDRESS:PORT": ("b=203.0.113.2:51820",),
    "NODE|FILE": ("b", "new"),
    "PORT": ("8080",),
    "REVISION": ("2",),
    "FILE": ("passphrase", "export", "empty", "new"),
    "KEY": (age.recipient_of(b"ordinary"),),
    "PATH": ("export", "directory"),
}
"""Ordinary values by metavar; any other argument gets the word `new`."""
ELSEWHERE = {
    ("keel mesh join", "--token-file"): "d",
    ("keel mesh etcd signer", "--from"): "b",
    ("keel spec check", "FILE"): "d",
}
"""The node to run on, where the signer would refuse every ordinary value."""
TRIES, ENOUGH_REFUSALS = 200, 10
GAP = object()
LEFT_OUT = ("--wait", "--follow", "--dry-run")
NOT_ITS_OWN = ("help", "color", "verbose")


def arguments_of(path):
    return [one for one in build(path, TREE.paths()[path])._actions if one.dest not in NOT_ITS_OWN]


def name_of(argument):
    return (argument.option_strings or [argument.metavar or argument.dest])[0]


def ordinary(argument):
    return argument.choices or ORDINARY.get(argument.metavar, ("new",))


def takes_path(argument):
    return str(argument.metavar).endswith(("FILE", "DIR", "PATH", "PACKAGE"))


def home(world, name):
    return world.net.nodes[name].root / "home"


def run(world, name, argv):
    output = io.StringIO()
    status = main(argv, stdout=output, stderr=output, make_host=lambda *_: world.host(name))
    return status, output.getvalue()


@arranged
def cluster_with_files(scratch, name):
    """Return a cluster with the odd files in one node's home. For b, the signer is offline."""
    world = three_voters(scratch)
    directory, export = home(world, name), world.net.nodes["a"].root / "export"
    (directory / "directory").mkdir(parents=True)
    for file, raw in FILES.items():
        (directory / file).write_bytes(raw)
    for link, target in {"loop": "loop", "dangling": "nowhere", "link": "passphrase"}.items():
        (directory / link).symlink_to(target)
    options = [str(export), f"--passphrase-file={directory}/passphrase"]
    assert run(world, "a", ["mesh", "etcd", "signer", "export", *options])[0] == 0
    export.rename(directory / "export")
    if name == "b":
        world.off("a")
    return world


class Shell:
    """Runs command lines in a node's home directory, each on an unchanged cluster."""

    def __init__(self, scratch, name):
        self._worlds = (cluster_with_files(scratch / str(number), name) for number in count())
        self._world = next(self._worlds)
        self._name = name

    def run(self, line):
        reading, writing = os.pipe()
        os.write(writing, NOISE)
        os.close(writing)
        argv = [f"/dev/fd/{reading}" if word == PIPE else word for word in line]
        with pytest.MonkeyPatch.context() as process, streams(piped(NOISE)):
            process.chdir(home(self._world, self._name))
            process.setenv("HOME", os.getcwd())
            try:
                status, output = run(self._world, self._name, argv)
            except Exception:  # noqa: BLE001  # keel.__main__ would call it a bug
                status, output = Exit.INTERNAL, traceback.format_exc(limit=-2)
        os.close(reading)
        if status not in (Exit.USAGE, Exit.REFUSED):
            self._world = next(self._worlds)
        return status, output


def random_line(path, arguments, chosen, dice):
    """The command with a gap for the `chosen` argument's value, and with some other arguments."""
    operands, options = [], []
    for argument in arguments:
        chance = 0.2 if argument.option_strings else 0.7
        if argument is not chosen and not argument.required and dice.random() > chance:
            continue
        word = GAP if argument is chosen else dice.choice(ordinary(argument))
        if not argument.option_strings:
            operands.append(word)
        elif name_of(argument) not in LEFT_OUT:
            options += [name_of(argument), *([] if argument.nargs == 0 else [word])]
    return [*path.split()[1:], *operands, *options]


def filled(line, value):
    return [value if word is GAP else word for word in line]


def line_that_works(shell, path, arguments, chosen):
    """Find a command line on which an odd value reaches the code that uses it.

    Returns the first line that succeeds, or else a line that is not a usage error.
    """
    dice, refused = random.Random(path), []
    for _ in range(TRIES):
        line = random_line(path, arguments, chosen, dice)
        status, _ = shell.run(filled(line, dice.choice(ordinary(chosen))))
        if status == Exit.DONE:
            return line
        if status != Exit.USAGE:
            refused.append(line)
        if len(refused) == ENOUGH_REFUSALS:
            break
    assert refused, "every line was a usage error: add an ordinary value to ORDINARY"
    return refused[0]


VALUES = {
    f"{path} {name_of(argument)}": (path, name_of(argument))
    for path, _ in VERBS
    for argument in arguments_of(path)
    if argument.nargs != 0
}


@pytest.mark.parametrize(("path", "name"), VALUES.values(), ids=VALUES)
def test_no_value_ends_in_a_bug(tmp_path, path, name):
    shell = Shell(tmp_path, ELSEWHERE.get((path, name), "a"))
    arguments = arguments_of(path)
    chosen = next(argument for argument in arguments if name_of(argument) == name)
    line, bugs = line_that_works(shell, path, arguments, chosen), []
    for value in (*ODD_WORDS, *(ODD_PATHS if takes_path(chosen) else ())):
        status, output = shell.run(filled(line, value))
        if status == Exit.INTERNAL:
            bugs.append(f"{filled(line, value[:40])!a}: {output[-600:]!a}")
    assert not bugs, "\n".join(bugs)
