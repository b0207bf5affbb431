"""`make tour` shows the life of a small mesh: keel's real commands, on simulated machines."""

import io
import re
import sys

from keel.entrypoints import command
from keel.system.console import StderrConsole
from keel.text import wrapping
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.flow.replace import replace_kit
from tests.flow.world import World

INTRODUCTION = (
    "This tour runs keel's real commands, and prints their real output. The machines, their clocks,"
    " WireGuard and etcd are simulated, so the tour needs no root."
)
ENDING = (
    "As root, `make demo` runs real WireGuard and etcd on this machine."
    " docs/mesh.md has the steps for your own servers."
)
NEW_SPEC = "installation: {mode: cloud_advanced}\n"
SERVERS = ("berlin", "oslo", "paris")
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
    tour.type("berlin", "keel mesh create")
    say("You move the recovery key to your laptop.")
    recovery_key = (tour.home("berlin") / "recovery.key").read_text()
    (tour.home("berlin") / "recovery.key").unlink()

    chapter("2. Add two machines")
    for name in SERVERS[1:]:
        tour.join(name, tour.type("berlin", "keel mesh invite"))
    replace_kit.until_voters(world, SERVERS)
    world.timers()

    chapter("3. Look at the status")
    tour.type("oslo", "keel mesh status")
    say("The voters elect etcd's leader. The signer has the key of etcd's root certificate.")
    world.host("berlin").etcd_at(LOCALHOST).put(KEY, VALUE)
    say(f"A program on berlin stores {KEY.decode()}={VALUE.decode()} in etcd.")

    chapter("4. Renew the certificates")
    say("A timer renews the certificates long before they expire. This command renews them now.")
    tour.type("oslo", "keel mesh etcd renew")
    world.timers(rounds=2)

    chapter("5. The first machine dies")
    say("The machine berlin loses power for good. It was the signer.")
    replace_kit.die(world, ["berlin"])
    world.timers("oslo", "paris", rounds=3)
    tour.type("oslo", "keel mesh status")

    chapter("6. Replace it")
    say("You copy the recovery key to oslo, and set up a machine with the host name spare.")
    world.node("spare").paths.spec.write_text(NEW_SPEC)
    tour.copy(recovery_key, "oslo", "recovery.key")
    output = tour.type("oslo", "keel mesh replace berlin --key /root/recovery.key --yes")
    tour.join("spare", output)
    say("You delete the recovery key on oslo, and wait a minute.")
    (tour.home("oslo") / "recovery.key").unlink()
    replace_kit.until_voters(world, ["oslo", "paris", "spare"])
    world.timers("oslo", "paris", "spare")
    tour.type("oslo", "keel mesh status")
    value = world.host("spare").etcd_at(LOCALHOST).get(KEY)
    say(f"A program on the new machine reads {KEY.decode()}={value.decode()}.")
    say(ENDING)
