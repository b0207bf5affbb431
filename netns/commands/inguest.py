"""`netns/inguest` runs a command in a User-Mode Linux guest, such as a part of the benchmark."""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import subprocess
import sys
from functools import partial

from netns import runner
from netns.commands.cli import EXPECTED
from netns.images import image
from netns.machines.lab import layers_of
from netns.uml import guest


def main() -> int:
    """Return the command's exit status."""
    parser = argparse.ArgumentParser(
        prog="netns/inguest",
        description="Run a command in a copy of the checkout, in a User-Mode Linux guest with the"
        " kernel's WireGuard and netem. The command gets no input. Requires root on amd64.",
    )
    parser.add_argument(
        "--image",
        choices=sorted(image.RECIPES),
        default=image.APPLIANCE.name,
        metavar="NAME",
        help="build this image first, because the guest cannot (default: %(default)s)",
    )
    parser.add_argument("command", metavar="COMMAND", nargs=argparse.PARSER)
    asked = parser.parse_args()
    if os.geteuid() != 0:
        sys.stderr.write("netns/inguest: error: the lab requires root\n")
        return 77
    runner.end_like_ctrl_c()
    try:
        layers_of(asked.image)
        return guest.call(partial(subprocess.call, shlex.join(asked.command), shell=True))
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except (guest.GuestFailed, *EXPECTED) as error:
        sys.stderr.write(f"netns/inguest: error: {error}\n")
        return 1
