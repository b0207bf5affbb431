"""Runs `keel mesh rotate-key`, and interrupts the command at one step.

Arguments: STEP and `kill` or `pause`. With `pause`, the script prints a line at that step, and lets
the command continue when a line arrives on standard input. Prints the command's exit status last.

Holding keel's lock stops the command before a step that would otherwise pass too quickly.
"""

import fcntl
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

MESH = Path("/var/lib/keel/mesh")
PROGRESS = Path("/run/keel/rekey.json")
LATE_IN_PUSH_SECONDS = 1.4

step, action = sys.argv[1:]


def interface_key() -> bytes:
    return subprocess.check_output(["wg", "show", "keel0", "public-key"])


def has_signed_new_key() -> bool:
    """The announcement is this node's first new record, and the new key is its second."""
    seen.update(os.listdir(MESH / "roster"))
    return len({name for name in seen - records if not name.startswith(".")}) >= 2


def wait(condition: Callable[[], object], pause: float = 0.005) -> None:
    while not condition():
        if command.poll() is not None:
            sys.exit(f"the command ended with status {command.returncode} before the step {step}")
        time.sleep(pause)


def reach_step() -> None:
    wait((MESH / "wireguard-next.key").exists)
    records.update(os.listdir(MESH / "roster"))
    if step == "stored":
        return
    if step == "announced":
        wait(lambda: set(os.listdir(MESH / "roster")) != records)
        fcntl.flock(lock, fcntl.LOCK_EX)
        time.sleep(3)  # until the members have responded
        return
    wait(has_signed_new_key)
    if step == "signed":
        return
    wait(PROGRESS.exists)
    if step == "pushing":
        return
    time.sleep(LATE_IN_PUSH_SECONDS)
    if step == "pushed":
        return
    wait(lambda: interface_key() != old_key, pause=0.02)
    if step == "switched":
        return
    fcntl.flock(lock, fcntl.LOCK_EX)
    wait(lambda: json.loads(PROGRESS.read_text()).get("confirmed"))


records: set[str] = set()
seen: set[str] = set()
old_key = interface_key()
lock = os.open("/run/keel/lock", os.O_RDWR)
command = subprocess.Popen(["keel", "mesh", "rotate-key"], stdout=sys.stderr)
reach_step()
if action == "kill":
    command.kill()
else:
    print("paused", flush=True)
    sys.stdin.readline()
os.close(lock)
print(command.wait())
