"""The fingerprint that opens the credentials gate can only be read from the new files."""

import re
import subprocess

import pytest

from keel.mesh.etcd.credentials import gate
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.rotation.rotation_kit import start, until, use_elsewhere
from tests.flow.growing import three_in_a_cluster

pytestmark = pytest.mark.simulated_hours
world = given(three_in_a_cluster)


def test_the_printed_openssl_command_gives_a_fingerprint_that_keel_never_prints(world):
    use_elsewhere(world, "first")
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    use_elsewhere(world, "second")
    world.timers(seconds=7.0)
    _, out, _ = typed(world, "a", "mesh etcd rotate-ca")
    (command,) = re.findall(r"`(openssl [^`]+)`", out)
    directory = world.host("b").paths.root / "second"
    read = subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    fingerprint = read.stdout.decode().strip().partition("=")[2]

    for line in ("etcd rotate-ca", "etcd rotate-ca --json", "etcd tend -v", "status --json"):
        printed = str(typed(world, "a", f"mesh {line}")).replace(":", "").lower()
        assert fingerprint.replace(":", "").lower() not in printed

    (acknowledge,) = re.findall(r"b# keel (.*)", out)
    assert typed(world, "b", acknowledge)[0] == 3
    assert typed(world, "b", acknowledge.replace("FINGERPRINT", fingerprint))[0] == 0
    spaced = fingerprint.replace(":", " ")
    for label in ("SHA256: ", "SHA-256 Fingerprint\t", "sha256 Fingerprint=", "\u200e"):
        gate.acknowledge(world.host("b"), "copies", label + spaced)
    with pytest.raises(Refused, match="not that of root"):
        gate.acknowledge(world.host("b"), "copies", f"SHA256: {spaced[:-3]}")
    until(world, RotationPhase.SWITCHED)
