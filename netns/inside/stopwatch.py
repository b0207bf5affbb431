"""Runs commands in turn, and prints the wall seconds and CPU seconds of each run as JSON.

Arguments: the number of runs, then one argument per command.
"""

from __future__ import annotations

import json
import resource
import subprocess
import sys
import time


def measure(command: str) -> tuple[float, float]:
    before, begun = cpu_of_children(), time.perf_counter()
    argv = ["sh", "-c", f"exec {command}"]
    subprocess.run(argv, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return time.perf_counter() - begun, cpu_of_children() - before


def cpu_of_children() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def main(times: str, *commands: str) -> None:
    found: dict[str, list[tuple[float, float]]] = {command: [] for command in commands}
    for _ in range(int(times)):
        for command in commands:
            found[command].append(measure(command))
    json.dump(found, sys.stdout)


main(*sys.argv[1:])
