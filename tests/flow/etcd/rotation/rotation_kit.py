"""Helpers that test_rotation.py shares with other tests."""

import subprocess

import pytest

from keel.mesh.etcd.credentials import commands as credential_commands, gate as credential_gate
from keel.mesh.etcd.rotation import signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.results.errors import Refused


def phase(world):
    return signer.fetch_status(world.host("a"), world.loaded("a")).phase


def until(world, wanted, names="abc"):
    """Run the fast timer until the `wanted` phase, and return the phases that were seen."""
    seen = [phase(world)]
    for _ in range(30):
        if seen[-1] is wanted:
            return seen
        world.timers(*names, seconds=7.0)
        now = phase(world)
        if now is not seen[-1]:
            seen.append(now)
    left = signer.fetch_status(world.host("a"), world.loaded("a"))
    raise AssertionError(f"{seen}: {left}")


def trusted(world, name):
    return [certs.generation_of(one) for one in files.load_roots(world.host(name))]


def accepted(world, name):
    return set(world.etcd.processes[name].accepts)


def issuer(world, name):
    """The generation of the root that issued the member's intermediate certificate."""
    granted = files.load_intermediate(world.host(name))
    return certs.parse_root_name(granted[1].certificate.issuer)[1]


def use_elsewhere(world, files_in):
    """b makes files for a program on another machine."""
    b = world.host("b")
    credential_commands.export(b, world.loaded("b"), "copies", b.paths.root / files_in)


def start(world):
    signer.start(world.host("a"), world.loaded("a"))


def switching(world, before=RotationPhase.DISTRIBUTING):
    """Advance until the new root signs, possibly only for programs. Only the signer knows that,
    because the passes that messages would start are dropped."""
    while phase(world) is before:
        world.sync("a")
        for name in "bca":
            world.tend(name)
            world.kicks.clear()


def roll_back(world):
    signer.roll_back(world.host("a"), world.loaded("a"))


def drop_old(world):
    signer.drop_old(world.host("a"), world.loaded("a"))


def refused(act, world):
    """Return the rule by which `act` is refused. The signing record must not change."""
    before = files.load_signing_record(world.host("a"))
    with pytest.raises(Refused) as caught:
        act(world)
    assert files.load_signing_record(world.host("a")) == before
    return caught.value.rule


def fingerprint(world, directory):
    """The fingerprint that openssl prints for the first root in an exported ca.pem."""
    file = world.host("b").paths.root / directory / "ca.pem"
    argv = ["openssl", "x509", "-noout", "-fingerprint", "-sha256", "-in", str(file)]
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout.strip()


def acknowledge(world, typed):
    credential_gate.acknowledge(world.host("b"), "copies", typed)
