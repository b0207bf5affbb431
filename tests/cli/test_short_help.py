"""`keel` and `keel mesh` alone print a short help."""

import io
import json

import pytest

from keel.entrypoints.command import main


def run(*argv):
    out, err = io.StringIO(), io.StringIO()
    status = main(argv, stdout=out, stderr=err, make_host=lambda *_: pytest.fail("a command ran"))
    return status, out.getvalue(), err.getvalue()


@pytest.mark.parametrize(("argv", "first"), [((), "mesh status"), (("mesh",), "status")])
def test_the_short_help_begins_with_the_daily_commands_and_is_a_usage_error(argv, first):
    status, out, err = run(*argv)
    assert (status, out) == (2, "")
    lines = err.splitlines()
    assert lines[2] == "daily commands:"
    assert lines[3].startswith(f"  {first}  ")
    assert f"`{' '.join(('keel', *argv))} --help`" in lines[-1]
    assert len(lines) < 24


def test_with_json_a_missing_command_is_still_an_error_document():
    status, out, err = run("mesh", "--json")
    assert (status, json.loads(out)["code"], err) == (2, "usage", "")
