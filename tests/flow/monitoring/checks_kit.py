"""Gives a simulated node checks. The scripts really run, but without systemd."""

from functools import partial

from keel.places.unit_names import CHECKS_UNIT
from keel.system.processes import Programs
from tests.flow.commands import typed


def put_check(world, script, name="db"):
    """Write a check on the node a, and return its path."""
    node = world.net.nodes["a"]
    node.proc.answers["systemd-run",] = run_script
    node.units.on_start[CHECKS_UNIT] = partial(_run_unit, world)
    node.paths.checks.mkdir(exist_ok=True)
    path = node.paths.checks / name
    path.write_text(f"#!/bin/sh\n{script}\n")
    for part in (path, *path.parents):
        if part.is_relative_to(node.root):
            part.chmod(0o755)
    return path


def run_script(call, seconds=60.0):
    argv = [word.replace("$$", "$") for word in call.argv[call.argv.index("--") + 1 :]]
    return Programs().run(argv, stdin=call.stdin, timeout_seconds=seconds, check=False)


def _run_unit(world):
    assert not world.net.nodes["a"].units.is_waited_for
    assert typed(world, "a", "mesh checks --quiet")[1:] == ("", [])
