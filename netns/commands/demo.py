"""`make demo` shows keel on three appliances that are connected by a bad link.

It prints each command with its output, and leaves the lab running.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

from netns.commands.cli import EXPECTED
from netns.images import build
from netns.images.sources import CHECKOUT
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names, node
from netns.scenario import STANDARD, ping
from netns.steps import mesh, services

MEMBERS = 3
PAGE = CHECKOUT / "build" / "status.html"


def main() -> int:
    """Run the demo. Return 0 if every step succeeded."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/demo: error: the lab requires root\n")
        return 77
    try:
        demo(Lab())
    except EXPECTED as error:
        sys.stderr.write(f"netns/demo: error: {error}\n")
        return 1
    return 0


def demo(lab: Lab) -> None:
    """Build the packages, boot the appliances, and create a mesh."""
    begun = time.monotonic()
    everyone = names(MEMBERS)
    title(f"Booting {MEMBERS} Debian containers: {', '.join(everyone)}")
    build.package_layer()
    lab.down()
    lab.up(members=MEMBERS, link=STANDARD)
    sys.stdout.write(f"{lab.describe()}\n")
    if build.installed_version(lab.state().layers, "keel"):
        for name in everyone:
            show(lab, name, "keel --version")
    target = node(everyone[-1]).hosts[0]
    title("Measuring the link")
    sys.stdout.write(
        f"Each direction has a delay of {STANDARD.delay_ms:g} ms"
        f" +/- {STANDARD.jitter_ms:g} ms, and loses {STANDARD.loss_percent:g} % of the packets.\n"
    )
    pings = ping(lab, everyone[0], target, 50)
    sys.stdout.write(f"Round trip from {everyone[0]} to {everyone[-1]} (min/avg/max): {pings}\n")
    form(lab, everyone)
    page = show_status(lab, everyone[0])
    find_service(lab, everyone)
    title(f"Finished in {time.monotonic() - begun:.0f} s")
    sys.stdout.write(
        "The containers are still running.\n"
        "To open a shell on a, run `netns/lab exec a -- bash`.\n"
        "To remove the containers, run `netns/lab down`.\n"
        f"To see the status as a page, open {page} in a browser.\n"
    )


def form(lab: Lab, everyone: tuple[Name, ...]) -> None:
    """Create a mesh. The third member's join starts the etcd cluster."""
    first, *others = everyone
    last = everyone[-1]
    title(f"Creating a mesh on {first}, and joining {' and '.join(others)}")
    show(lab, first, "keel mesh create")
    mesh.take_key(lab, first)
    sys.stdout.write(f"The demo has moved {mesh.KEY_FILE} out of the mesh.\n")
    for name in others:
        sys.stdout.write(f"{first}# keel mesh invite\n")
        token = mesh.invite(lab, first)
        sys.stdout.write(f"{token}\n")
        show(lab, name, "keel mesh join --token-file /dev/stdin", token)
    mesh.wait_until_whole(lab, everyone)
    title("Waiting for etcd, which keel starts when the third member has joined")
    mesh.wait_for_cluster(lab, everyone)
    title(f"Writing a key on {first}, and reading it on {last}")
    etcdctl = 'eval "$(keel mesh etcd env)"; etcdctl'
    show(lab, first, f"{etcdctl} put greeting 'hello from {first}'")
    show(lab, last, f"{etcdctl} get greeting")


def find_service(lab: Lab, everyone: tuple[Name, ...]) -> None:
    first, *others = everyone
    title(f"Declaring a web service on {' and '.join(others)}, and finding it by name on {first}")
    for name in others:
        services.install(lab, name)
        section = f"services: {{shop: {{port: {services.PORT}}}}}"
        show(lab, name, f"echo '{section}' >>{services.SPEC}; keel spec apply")
    what = f"{first} to know both instances"
    lab.wait(lambda: len(services.resolved(lab, first)) == len(others), PATIENCE_SECONDS, what)
    show(lab, first, f"getent hosts {services.NAME}")
    show(lab, first, f"curl --silent http://{services.NAME}:{services.PORT}")


def show_status(lab: Lab, name: Name) -> Path:
    """Show the status. Return the path of a copy of the status page on this machine."""
    title("Checking the mesh")
    written = f"/root/{PAGE.name}"
    show(lab, name, f"keel mesh status --html {written}")
    PAGE.parent.mkdir(exist_ok=True)
    PAGE.write_text(lab.exec(name, ["cat", written]).stdout, encoding="utf-8")
    return PAGE


def show(lab: Lab, name: Name, command: str, stdin: str = "") -> None:
    """Print a command, run it on an appliance, and print its stdout and stderr interleaved."""
    sys.stdout.write(f"{name}# {command}\n")
    done = lab.exec(name, ["sh", "-c", f"exec 2>&1; {command}"], input=stdin)
    sys.stdout.write(done.stdout)
    sys.stdout.flush()


def title(text: str) -> None:
    sys.stdout.write(f"\n== {text}\n")
    sys.stdout.flush()
