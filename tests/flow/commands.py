"""Runs a keel command line on a simulated node."""

import io
import json
from typing import Any

from keel.entrypoints.command import main


def typed(world, name, line):
    out, err = io.StringIO(), io.StringIO()
    node = world.net.nodes[name]
    status = main(line.split(), stdout=out, stderr=err, make_host=lambda chosen, stderr: node.host)
    return status, out.getvalue().strip(), err.getvalue().splitlines()


def document(world, name, line):
    status, out, _ = typed(world, name, f"{line} --json")
    found: dict[str, Any] = json.loads(out)
    return status, found
