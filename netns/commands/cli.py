"""The command line of `netns/lab`. It calls Lab, and prints failures as `lab: error:` lines."""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections.abc import Sequence

from netns.images import sources
from netns.images.image import NoMirror, say
from netns.images.sandbox import SandboxFailed
from netns.machines.appliance import NotRunning
from netns.machines.lab import ExecFailed, Lab, LabError
from netns.machines.probe import BackendMissing
from netns.network.topology import (
    MAX_MEMBERS,
    BadLink,
    Family,
    Mode,
    Name,
    Nat,
    Quality,
    names,
    parse_quality,
)
from netns.steps import mesh

EXPECTED = (
    BackendMissing,
    BadLink,
    ExecFailed,
    LabError,
    sources.NoHistory,
    NoMirror,
    NotRunning,
    SandboxFailed,
    TimeoutError,
    subprocess.TimeoutExpired,
    OSError,
)
EPILOG = """\
examples:
  netns/lab up --link 125ms,12.5ms,1%     create a mesh of three on a bad link
  netns/lab up --no-join                  boot three appliances without a mesh
  netns/lab up --nat b=random --nat c=1:1 put b and c behind NAT routers
  netns/lab exec a -- keel mesh status    run a command on a
  netns/lab link b --cut                  disconnect b (--heal reconnects it)
  netns/lab link b --set 300ms,50ms,5%    change all links to and from b
  netns/lab move b 77                     move b to 198.51.100.77
  netns/lab kill c; netns/lab start c     cut c's power, then boot c again
  netns/lab clone b c; netns/lab start c  boot c from a copy of b's disk
  netns/lab save one; netns/lab load one  save all disks, then restore them
  netns/lab down                          remove the lab

environment:
  KEEL_LAB    the lab's name (default: keel); several labs can run in parallel
  KEEL_CACHE  the directory for images and snapshots (default: /var/cache/keel)
  KEEL_LINK   the link backend, netem or userspace (default: netem if available)

The appliances are named a, b, c, ... Their addresses on the links are
198.51.100.1, .2, .3, ... and 2001:db8:64::1, ::2, ::3, ...
Behind NAT the router has that IPv4 address, and the appliances have
192.168.1.2, 192.168.2.2, 192.168.3.2, ... and no IPv6. Behind a firewall they
also have 2001:db8:64:1::2, 2001:db8:64:2::2, 2001:db8:64:3::2, ...
`exec` exits with the status of the command that it ran.
An appliance that reboots itself stays off until you run `netns/lab start`.
"""


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(
        prog="netns/lab",
        description="Run Debian containers (appliances) on this machine, connected by links with\n"
        "delay and packet loss. Requires root.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = top.add_subparsers(dest="subcommand", required=True, metavar="COMMAND")

    up = commands.add_parser(
        "up", help="boot appliances with this checkout's packages, and create a mesh"
    )
    up.add_argument(
        "--members", type=members, default=3, metavar="N", help="boot N appliances (default: 3)"
    )
    up.add_argument(
        "--link",
        type=quality,
        default=Quality(),
        metavar="DELAYms,JITTERms,LOSS%",
        help="set the delay, jitter and loss in each direction (default: none)",
    )
    up.add_argument("--no-join", action="store_true", help="do not create a mesh")
    up.add_argument(
        "--mode",
        type=Mode,
        choices=list(Mode),
        default=Mode.CLOUD_ADVANCED,
        help="set installation.mode in each spec (default: cloud_advanced)",
    )
    up.add_argument(
        "--family",
        type=Family,
        choices=list(Family),
        default=Family.DUAL,
        help="select the address family of the links (default: dual)",
    )
    up.add_argument(
        "--nat",
        type=router,
        action="append",
        default=[],
        metavar="NAME=KIND",
        help="put an appliance behind a NAT router; can be repeated. sticky is like masquerade,"
        " but keeps its flows after a move. masquerade keeps the source"
        " port, random picks a port for each destination, and 1:1 translates only the address."
        " firewall is like masquerade, and routes an IPv6 prefix that gets only replies."
        " Implies --packaged-spec",
    )
    up.add_argument(
        "--packaged-spec",
        action="store_true",
        help="use the spec that the package installs, which names no endpoint",
    )
    up.add_argument(
        "--seed",
        type=int,
        default=1,
        metavar="N",
        help="seed the random jitter and loss (default: 1)",
    )
    up.add_argument(
        "--image",
        choices=["appliance", "bare", "test", *sources.RELEASES],
        default="appliance",
        help="select the image (default: appliance). bare has neither keel nor etcd, test adds"
        " pytest, released has keel's previous release, and released-N has keel N",
    )

    run = commands.add_parser("exec", help="run a command as root on an appliance")
    _name(run)
    run.add_argument("command", nargs=argparse.REMAINDER, metavar="-- CMD...")

    link = commands.add_parser(
        "link", help="disconnect, reconnect or change the links of an appliance"
    )
    _name(link)
    what = link.add_mutually_exclusive_group(required=True)
    what.add_argument("--cut", action="store_true", help="drop all packets")
    what.add_argument("--heal", action="store_true", help="undo --cut")
    what.add_argument(
        "--set",
        type=quality,
        metavar="DELAYms,JITTERms,LOSS%",
        help="set the delay, jitter and loss in each direction",
    )

    move = commands.add_parser("move", help="give an appliance, or its router, another address")
    _name(move)
    move.add_argument(
        "host", type=int, metavar="HOST", help="the last number of the address; 0 undoes the move"
    )

    _name(commands.add_parser("kill", help="cut an appliance's power"))
    _name(commands.add_parser("start", help="boot an appliance that is off"))
    clone = commands.add_parser("clone", help="copy an appliance's disk to another appliance")
    _name(clone)
    clone.add_argument(
        "target", metavar="TARGET", help="the appliance whose disk is replaced; it is left off"
    )
    for subcommand, about in (
        ("save", "save all disks in a snapshot, as a power cut would leave them"),
        ("load", "replace the lab with a snapshot, and boot the appliances"),
    ):
        commands.add_parser(subcommand, help=about).add_argument(
            "snapshot", metavar="SNAPSHOT", help="the snapshot's name"
        )
    commands.add_parser(
        "status", help="show versions, appliances and the packet counters of the links"
    )
    commands.add_parser("down", help="stop all appliances and delete their disks")
    return top


def members(text: str) -> int:
    """Parse the number of appliances."""
    if not text.isdecimal() or not 1 <= int(text) <= MAX_MEMBERS:
        raise argparse.ArgumentTypeError(f"must be a number from 1 to {MAX_MEMBERS}")
    return int(text)


def quality(text: str) -> Quality:
    """Parse the delay, jitter and loss of one direction."""
    try:
        return parse_quality(text)
    except BadLink as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def router(text: str) -> tuple[Name, Nat]:
    """Parse an appliance and the kind of its router."""
    name, _, kind = text.partition("=")
    if kind not in list(Nat):
        raise argparse.ArgumentTypeError(f"must be NAME=KIND, with one of {', '.join(Nat)} as KIND")
    return Name(name), Nat(kind)


def command_of(words: Sequence[str]) -> list[str]:
    """Return the command after `--`."""
    return list(words[1:] if words[:1] == ["--"] else words)


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command, and return its exit status."""
    top = parser()
    options = top.parse_args(argv)
    if options.subcommand == "exec" and not command_of(options.command):
        top.error("exec needs a command after --")
    if os.geteuid() != 0:
        return _fail("the lab requires root\nhint: run the command again as root", 77)
    try:
        return _run(Lab(), options)
    except BrokenPipeError:  # The reader has closed the pipe.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        return 0
    except EXPECTED as error:
        return _fail(str(error), 3 if isinstance(error, LabError) else 4)


def _run(lab: Lab, options: argparse.Namespace) -> int:
    match options.subcommand:
        case "up":
            _up(lab, options)
        case "exec":
            command = lab.machine(Name(options.name)).command(command_of(options.command))
            os.execvp(command[0], command)
        case "link":
            _link(lab, options)
        case "move":
            lab.move(Name(options.name), options.host)
        case "kill":
            lab.kill(Name(options.name))
        case "start":
            lab.start(Name(options.name))
        case "clone":
            lab.clone(Name(options.name), Name(options.target))
        case "save":
            lab.save(options.snapshot)
        case "load":
            lab.load(options.snapshot)
            say(lab.describe())
        case "status":
            _status(lab)
        case "down":
            lab.down()
        case subcommand:
            raise AssertionError(f"the parser accepted the unknown command {subcommand}")
    return 0


def _link(lab: Lab, options: argparse.Namespace) -> None:
    name = Name(options.name)
    if options.set:
        lab.set_link(name, options.set)
    elif options.cut:
        lab.cut(name)
    else:
        lab.heal(name)


def _up(lab: Lab, options: argparse.Namespace) -> None:
    say(f"booting {', '.join(names(options.members))}")
    lab.up(
        members=options.members,
        link=options.link,
        seed=options.seed,
        mode=options.mode,
        family=options.family,
        base=options.image,
        nat=dict(options.nat),
        packaged_spec=options.packaged_spec,
    )
    say(lab.describe())
    if not options.no_join:
        mesh.join_all(lab, names(options.members))


def _status(lab: Lab) -> None:
    current = lab.state()
    sys.stdout.write(f"{lab.describe()}\n")
    for name in current.members:
        power = "on " if lab.running(name) else "off"
        behind = f"  behind NAT ({current.nat[name]})" if name in current.nat else ""
        sys.stdout.write(f"{name}  {power}  {lab.address(name)}{behind}\n")
    counters = lab.counters()
    for pair, link in sorted(current.qualities.items()):
        counts = counters.get(pair)
        carried = (
            f"carried {counts.carried}, lost {counts.lost}, cut {counts.cut}" if counts else ""
        )
        sys.stdout.write(f"{pair[0]} > {pair[1]}  {link}  {carried}\n")


def _name(subcommand: argparse.ArgumentParser) -> None:
    subcommand.add_argument("name", metavar="NAME", help="the appliance: a, b, c, ...")


def _fail(text: str, code: int) -> int:
    sys.stderr.write(f"lab: error: {text}\n")
    return code
