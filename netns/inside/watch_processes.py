"""Records the arguments and the environment of every process, until standard input is closed.

Then prints each distinct value on one line, decoded as Latin-1.
"""

from __future__ import annotations

import os
import select
import sys
from pathlib import Path

PAUSE_SECONDS = 0.03


def sample(seen: set[bytes]) -> None:
    for pid in filter(str.isdigit, os.listdir("/proc")):
        for name in ("cmdline", "environ"):
            try:
                seen.update(Path("/proc", pid, name).read_bytes().split(b"\0"))
            except OSError:  # The process has exited.
                continue


def main() -> None:
    seen: set[bytes] = set()
    sys.stdout.write("watching\n")
    sys.stdout.flush()
    while not select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
        sample(seen)
    sys.stdout.write("\n".join(sorted(value.decode("latin-1") for value in seen)))


main()
