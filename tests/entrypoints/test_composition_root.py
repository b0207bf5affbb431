"""The composition root: the adapters that it connects, and the imports that it defers."""

import ast
import io
import os
import select
import subprocess
import sys
from pathlib import Path

import pytest

import keel
from keel.entrypoints.composition_root import compose
from keel.mesh.etcdclient import GatewayClient
from keel.places.paths import Paths
from keel.values.types import LOCALHOST

REPOSITORY = Path(keel.__file__).parent.parent


IDLE = (
    "pyroute2",
    "ruamel",
    "jinja2",
    "requests",
    "http",
    "logging",
    "concurrent",
    "keel.cli.mesh",
    "keel.cli.etcd.upkeep",
    "keel.cli.completion",
    "keel.system.sealing",
    "keel.mesh.lifecycle.joiner",
)
PASSES = {
    "mesh sync": ("cryptography", "keel.mesh.etcd.backup", *IDLE),
    "mesh etcd tend": IDLE,
    "mesh status": (
        "keel.mesh.etcd.backup.copies",
        "keel.mesh.etcd.ca.revocation",
        "keel.mesh.etcd.cluster.add_learners",
        *IDLE,
    ),
}


def after_imports(name, expression):
    """Return the expression's value in a process that has imported what the command needs."""
    code = (
        "import sys; import keel.entrypoints.composition_root;"
        f"from keel.entrypoints.command import TREE, parser; parser.parse(TREE, {name.split()});"
        f"print({expression})"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=REPOSITORY, capture_output=True, text=True, check=True
    )
    return ast.literal_eval(done.stdout)


@pytest.mark.parametrize("name", PASSES)
def test_frequent_commands_do_not_import_rarely_needed_modules(name):
    """Imports take most of a short command's time."""
    modules = after_imports(name, "sorted(sys.modules)")
    assert [module for module in modules if module.startswith(PASSES[name])] == []


def test_the_etcd_client_uses_the_newest_complete_set_of_certificates(tmp_path):
    paths = Paths(tmp_path)
    for number, names in ((1, ("client.pem", "member.pem")), (2, ("member.pem",))):
        paths.leaf(number).mkdir(parents=True)
        for name in names:
            (paths.leaf(number) / name).touch()
    gateway = compose(verbose=False, stderr=io.StringIO(), paths=paths).etcd_at(LOCALHOST)
    assert isinstance(gateway, GatewayClient)
    assert gateway._files.client == paths.client_credential(1)
    assert gateway._files.member == paths.member_credential(1)


class Gone(io.StringIO):
    """The other end of `keel ... --verbose 2>&1 | head -1`."""

    def write(self, _text):
        raise BrokenPipeError


@pytest.mark.parametrize("stderr", [io.StringIO(), Gone()], ids=["read", "read no more"])
def test_a_closed_stderr_does_not_stop_a_verbose_command(tmp_path, stderr):
    host = compose(verbose=True, stderr=stderr, paths=Paths(tmp_path))
    assert host.proc.run(["echo", "done"]).stdout == b"done\n"
    assert stderr.getvalue() in ("", "+ echo done\n")


def test_a_command_that_waits_shows_its_seconds_on_a_terminal():
    code = (
        "import sys; from keel.entrypoints.command import TREE, parser, _compose;"
        "_compose(parser.parse(TREE, ['mesh', 'status']), sys.stderr); sys.stdin.read()"
    )
    ours, theirs = os.openpty()
    argv = [sys.executable, "-c", code]
    with subprocess.Popen(argv, cwd=REPOSITORY, stdin=subprocess.PIPE, stderr=theirs):
        is_shown = select.select([ours], [], [], 40)[0] and b"Working (" in os.read(ours, 100)
    os.close(ours)
    os.close(theirs)
    assert is_shown
