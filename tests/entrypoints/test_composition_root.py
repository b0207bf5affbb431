"""The composition root: what it wires, and what it leaves for later."""

import io
import subprocess
import sys
from pathlib import Path

import pytest

import keel
from keel.entrypoints.composition_root import compose
from keel.mesh.etcdclient import GatewayClient
from keel.paths import Paths
from keel.types import LOCALHOST

REPOSITORY = Path(keel.__file__).parent.parent


IDLE = (
    "ruamel",
    "requests",
    "http",
    "logging",
    "concurrent",
    "keel.cli.mesh",
    "keel.cli.etcd.upkeep",
)
PASSES = {"mesh sync": ("cryptography", *IDLE), "mesh etcd tend": IDLE, "mesh status": IDLE}


@pytest.mark.parametrize("name", PASSES)
def test_what_runs_often_loads_nothing_that_it_seldom_needs(name):
    """Imports are most of what a short command takes."""
    code = (
        "import sys; import keel.entrypoints.composition_root;"
        f"from keel.entrypoints.command import TREE, parser; parser.parse(TREE, {name.split()});"
        f"print(sorted(n for n in sys.modules if n.startswith({PASSES[name]!r})))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=REPOSITORY, capture_output=True, text=True, check=True
    )
    assert done.stdout == "[]\n"


def test_the_gateway_gets_the_newest_leaves_that_are_whole(tmp_path):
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
def test_who_reads_what_is_run_stops_nothing(tmp_path, stderr):
    host = compose(verbose=True, stderr=stderr, paths=Paths(tmp_path))
    assert host.proc.run(["echo", "done"]).stdout == b"done\n"
    assert stderr.getvalue() in ("", "+ echo done\n")
