"""Helpers that test_warning_causes.py shares with other tests."""

import re

from tests.flow.commands import typed
from tests.flow.held import warned


def hint_of(world, name, code):
    (hint,) = {warning["remedy"] for warning in warned(world, name) if warning["code"] == code}
    return hint


def type_hint(world, name, code, start, *, on=None):
    """Type the command of the hint that starts with these words, and return its output."""
    commands = re.findall(r"`keel ([^`]+)`", hint_of(world, name, code))
    command = next(command for command in commands if command.startswith(start))
    status, output, errors = typed(world, on or name, command)
    assert status == 0, errors
    world.settle()
    return output
