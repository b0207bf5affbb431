"""`make tour` shows the life of a small mesh: keel's real commands, on simulated machines."""

import io
import re
import sys

from keel import wrapping
from keel.entrypoints import command
from keel.system.console import StderrConsole
from keel.types import LOCALHOST
from tests.flow.replace import replace_kit
from tests.flow.world import World
from tests.records import replace

INTRODUCTION = (
    "This tour runs keel's real commands, and prints their real output. The machines, their clocks,"
    " WireGuard and etcd are simulated, so the tour needs no root."
)
ENDING = (
    "As root, `make demo` runs real WireGuard and etcd on this machine."
    " docs/mesh.md has the steps for your own servers."
)
NEW_SPEC = "installation: {mode: cloud_advanced}\n"
COLUMNS = 80
KEY, VALUE = b"greeting", b"hello"


class Tour:
    def __init__(self, scratch):
        self.world = World(scratch)

    def type(self, name, line):
        """Run a command that must succeed. Print it with its output, and return that output."""
        node, screen = self.world.node(name), io.StringIO()
        host = replace(node.host, console=StderrConsole(node.clock, screen))
        argv = [word.replace("/root/", f"{self.home(name)}/") for word in line.split()[1:]]
        status = command.main(argv, stdout=screen, stderr=screen, make_host=lambda *_: host)
        output = screen.getvalue().replace(str(node.root), "")
        print(f"\n{bold(f'root@{name}:~# {line}')}")
        print(wrapping.for_stream(output.rstrip(), sys.stdout))
        assert status == 0, f"`{line}` has exited with status {status}"
        self.world.settle()
        return output

    def home(self, name):
        """Return the directory that is /root on a simulated machine."""
        directory = self.world.node(name).root / "root"
        directory.mkdir(exist_ok=True)
        return directory

    def copy(self, text, name, file):
        (self.home(name) / file).touch(mode=0o600)
        (self.home(name) / file).write_text(text)

    def join(self, name, output):
        say(f"You copy the token to {name}.")
        self.copy(re.search(r"keel\d\S+", output)[0], name, "token")
        self.type(name, "keel mesh join --token-file /root/token")


def bold(text):
    return f"\x1b[1m{text}\x1b[0m" if sys.stdout.isatty() else text


def chapter(title):
    print(f"\n\n{bold(title)}\n{'=' * len(title)}")


def say(text):
    columns = min(wrapping.columns_of(sys.stdout) or COLUMNS, COLUMNS)
    print("", *(f"> {line}" for line in wrapping.wrap(text, columns - 2)), sep="\n")


def show(scratch):
    tour = Tour(scratch)
    world = tour.world
    say(INTRODUCTION)

    chapter("1. Create a mesh")
    tour.type("a", "keel mesh create --recovery-key /root/recovery.key")
    say("You move the recovery key to your laptop.")
    recovery_key = (tour.home("a") / "recovery.key").read_text()
    (tour.home("a") / "recovery.key").unlink()

    chapter("2. Add two machines")
    for name in "bc":
        tour.join(name, tour.type("a", "keel mesh invite"))
    replace_kit.until_voters(world, "abc")
    world.timers()

    chapter("3. Look at the status")
    tour.type("b", "keel mesh status")
    say("The voters elect etcd's leader. The signer has the key of etcd's root certificate.")
    world.host("a").etcd_at(LOCALHOST).put(KEY, VALUE)
    say(f"A program on a stores {KEY.decode()}={VALUE.decode()} in etcd.")

    chapter("4. Renew the certificates")
    say("A timer renews the certificates long before they expire. This command renews them now.")
    tour.type("b", "keel mesh etcd renew")
    world.timers(rounds=2)

    chapter("5. The first machine dies")
    say("The machine a loses power for good. It was the signer.")
    replace_kit.die(world, "a")
    world.timers("b", "c", rounds=3)
    tour.type("b", "keel mesh status")

    chapter("6. Replace it")
    say("You copy the recovery key to b, and set up a machine with the host name spare.")
    world.node("spare").paths.spec.write_text(NEW_SPEC)
    tour.copy(recovery_key, "b", "recovery.key")
    tour.join("spare", tour.type("b", "keel mesh replace a --key /root/recovery.key --yes"))
    say("You delete the recovery key on b, and wait a minute.")
    (tour.home("b") / "recovery.key").unlink()
    replace_kit.until_voters(world, ["b", "c", "spare"])
    world.timers("b", "c", "spare")
    tour.type("b", "keel mesh status")
    value = world.host("spare").etcd_at(LOCALHOST).get(KEY)
    say(f"A program on the new machine reads {KEY.decode()}={value.decode()}.")
    say(ENDING)
