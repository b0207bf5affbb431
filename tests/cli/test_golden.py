"""Whole commands as scripts: tests/golden/*.txt say what goes in and exactly what comes out.

    --- given PATH            a file of the node before the first command
    --- $ keel ...            a command; what follows is about it
    --- $ write PATH          puts the lines that follow into a file
    --- stdout, --- stderr    exactly; left out: nothing
    --- exit N                left out: 0
    --- file PATH             its exact content afterwards
    --- present PATH, --- absent PATH

A word's @ is the node's root, which is shown as /. `KEEL_GOLDEN=write pytest
tests/cli/test_golden.py` writes what comes out into the scripts, to be read before it is committed.
"""

import io
import os
import shlex
from pathlib import Path

import pytest

from keel.entrypoints.command import main
from tests.cli.golden_kit import Part, parse
from tests.fakes.net import FakeNet

SCRIPTS = sorted((Path(__file__).parent.parent / "golden").glob("*.txt"))


def steps(parts):
    """Group each command with the parts that follow it."""
    found: list[list[Part]] = []
    for part in parts:
        if part.head.startswith("$ "):
            found.append([part])
        elif found:
            found[-1].append(part)
    return found


def run(node, command):
    out, err = io.StringIO(), io.StringIO()
    argv = [word.replace("@", f"{node.root}/") for word in shlex.split(command)]
    assert argv[0] == "keel"
    status = main(argv[1:], stdout=out, stderr=err, make_host=lambda chosen, stderr: node.host)
    root = f"{node.root}/"
    return out.getvalue().replace(root, "/"), err.getvalue().replace(root, "/"), status


def write(node, name, text):
    target = node.root / name
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_text(text)


def seen(node, step):
    """Run a step, and return its actual results for the same files."""
    if step[0].head.startswith("$ write "):
        write(node, step[0].head.removeprefix("$ write "), step[0].text)
        return step
    out, err, status = run(node, step[0].head.removeprefix("$ "))
    found = [Part(step[0].head)]
    found += [
        Part(name, text.splitlines()) for name, text in (("stdout", out), ("stderr", err)) if text
    ]
    found += [Part(f"exit {status}")] if status else []
    for part in step[1:]:
        word, _, name = part.head.partition(" ")
        path = node.root / name
        if word == "file":
            found.append(Part(part.head, path.read_text().splitlines()))
        elif word in ("present", "absent"):
            found.append(Part(f"{'present' if path.exists() else 'absent'} {name}"))
    return found


def written(parts):
    return "".join(f"--- {part.head}\n{part.text}" for part in parts)


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: path.stem)
def test_a_script_produces_the_recorded_output(script, tmp_path):
    comment, parts = parse(script.read_text())
    node = FakeNet(tmp_path).node("web-1")
    for part in parts:
        word, _, name = part.head.partition(" ")
        if word == "given":
            write(node, name, part.text)
    given = [part for part in parts if part.head.startswith("given ")]
    happened = given + [part for step in steps(parts) for part in seen(node, step)]
    if os.environ.get("KEEL_GOLDEN") == "write":
        script.write_text("".join(f"{line}\n" for line in comment) + written(happened))
    assert written(happened) == written(parts)


def test_there_are_scripts():
    assert len(SCRIPTS) >= 2
