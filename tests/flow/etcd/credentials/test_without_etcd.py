"""A member without etcd gets certificates, and keeps them valid through every change."""

import shutil

import pytest
from cryptography import x509

from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcd_ids import client_url
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import drop_old, roll_back, start, until
from tests.flow.growing import days, voters
from tests.flow.replace.replace_kit import (
    command,
    die,
    join_line,
    key,
    machines,
    refused,
    replace,
    run,
    three,
)

pytestmark = pytest.mark.simulated_hours
CREATE = "mesh etcd credentials app --owner 1000"


@arranged
def joined(scratch):
    """d runs no etcd. Its inviter b is not the signer."""
    world = three(scratch)
    run(world, "d", join_line(world, "d", run(world, "b", "mesh invite")) + " --no-etcd")
    world.timers()
    return world


new = given(joined)


@given
@arranged
def world(scratch):
    made = joined(scratch)
    run(made, "d", CREATE)
    made.timers()
    return made


def installed(world, file="cert.pem"):
    path = world.host("d").paths.installed_credential("app") / file
    return x509.load_pem_x509_certificates(path.read_bytes())


def assert_current(world, signer="a"):
    """The certificates of the program and of etcdctl are valid under the signer's only root."""
    (root,) = files.load_roots(world.host(signer))
    (program,) = installed(world)
    client = files.load_leaves(world.host("d")).client
    assert installed(world, "ca.pem") == [root]
    assert certs.is_issued_by(program, root)
    assert certs.is_issued_by(client.chain[0], root)
    for certificate in (program, client.leaf, *client.chain):
        assert certificate.not_valid_after_utc > world.host("d").clock.now()
    assert document(world, "d", "mesh status")[1]["warnings"] == []


def assert_revoked(world, signer, certificates):
    revoked = {entry.serial for entry in State(world.host(signer)).crl.revoked}
    assert set(map(certs.serial_of, certificates)) <= revoked


def owned(world):
    return *installed(world), files.load_intermediate(world.host("d"))[1].certificate


def endpoints(world):
    names = {client_url(world.loaded(name).address): name for name in "abc"}
    urls = document(world, "d", "mesh etcd env")[1]["env"]["ETCDCTL_ENDPOINTS"]
    return "".join(names[url] for url in urls.split(","))


def test_env_lists_the_voters_with_the_silent_ones_last(new):
    assert files.load_intermediate(new.host("d")) is None
    assert endpoints(new) == "abc"
    new.off("a")
    new.admit("e", "b")  # Without the signer, e cannot become a voter.
    assert endpoints(new) == "bca"


def test_certificates_give_the_member_no_vote(world):
    world.timers(rounds=2)
    assert voters(world) == "abc"
    assert_current(world)


def test_exported_files_are_tested_against_a_voter(new):
    status, _, notes = typed(new, "d", f"mesh etcd credentials app --out {new.node('d').root}/out")
    assert (status, notes) == (0, [])


def test_a_dry_run_and_a_refusal_request_nothing(new):
    before = machines(new)
    assert "this node's own certificate" in run(new, "d", f"{CREATE} --dry-run")
    assert typed(new, "d", "mesh etcd credentials app --owner +1")[0] == 3
    assert machines(new) == before


@pytest.mark.parametrize("line", [CREATE, "mesh etcd env"])
def test_the_first_certificate_needs_the_signer(new, line):
    new.off("a")
    status, error = document(new, "d", line)
    assert (status, error["rule"]) == (4, "no-certificate")
    assert "waiting for a" in error["summary"]
    new.boot("a")
    new.timers()
    run(new, "d", line)


def test_without_the_inviter_the_operator_confirms_the_signer(new):
    new.off("b")
    hint = document(new, "d", CREATE)[1]["remedy"]
    run(new, "d", command(hint, "mesh trust").replace("NAME", "a"))
    run(new, "d", CREATE)


def test_the_certificates_are_renewed_and_old_keys_are_removed(world):
    for _ in range(20):
        days(world, 20)
        world.timers()
    assert_current(world)
    assert len(list((world.host("d").paths.etcd / "leaf").iterdir())) == 2


@pytest.mark.parametrize("finish", [drop_old, roll_back])
def test_the_member_follows_a_rotation(world, finish):
    before = installed(world)
    start(world)
    until(world, RotationPhase.SWITCHED, "abcd")
    assert installed(world)[0].issuer != before[0].issuer
    finish(world)
    until(world, RotationPhase.IDLE, "abcd")
    world.timers()
    assert_current(world)


def test_the_member_catches_up_with_a_root_that_was_replaced_while_it_was_off(world):
    world.off("d")
    run(world, "a", "mesh etcd replace-ca-now --confirm a")
    until(world, RotationPhase.IDLE)
    world.boot("d")
    world.timers(rounds=2)
    assert_current(world)


def test_the_first_certificate_may_come_from_a_later_root(new):
    run(new, "a", "mesh etcd replace-ca-now --confirm a")
    until(new, RotationPhase.IDLE)
    run(new, "d", CREATE)
    new.timers()
    assert_current(new)


@pytest.mark.parametrize("at", "ab")
def test_a_removal_revokes_the_certificates_at_once(world, at):
    certificates = owned(world)
    run(world, at, f"mesh remove d --key {key(world)}")
    world.settle()
    assert_revoked(world, "a", certificates)


def test_the_member_cannot_take_over_from_a_dead_signer(world):
    die(world, "a")
    error = refused(world, "d", f"mesh replace a --key {key(world)}")
    assert error["rule"] == "replace-not-in-cluster"


def with_old_export(world):
    """The signer dies. Its saved files are from before d's first certificate."""
    old = shutil.copytree(world.host("a").paths.etcd, world.node("b").root / "old")
    run(world, "d", CREATE)
    die(world, "a")
    return f"--key {key(world)} --from {old}"


def test_a_new_signer_learns_of_the_certificates_and_can_revoke_them(new):
    replace(new, "b", "a", with_old_export(new))
    certificates = owned(new)
    run(new, "d", "mesh leave --yes")
    new.settle()
    assert_revoked(new, "b", certificates)


def test_a_reboot_of_the_signer_finds_the_certificates_of_a_member_that_was_off(new):
    options = with_old_export(new)
    new.off("d")
    replace(new, "b", "a", options)
    new.timers(*"bc", rounds=2)
    new.boot("d")
    new.timers(*"bcd", rounds=2)
    new.off("b")
    new.boot("b")
    new.timers(*"bc", rounds=2)
    certificates = owned(new)
    run(new, "d", "mesh leave --yes")
    new.settle()
    assert_revoked(new, "b", certificates)


def test_a_member_that_the_new_signer_could_not_ask_still_gets_certificates(new):
    options = with_old_export(new)
    new.off("d")
    replace(new, "b", "a", options)
    new.boot("d")
    new.timers(rounds=2)
    assert "cert.pem" in run(new, "d", "mesh etcd credentials other --owner 1000")


@pytest.mark.parametrize("before", ["mesh status", "mesh etcd env"])
def test_a_signer_with_old_files_learns_of_the_certificates_and_can_revoke_them(new, before):
    """With `env`, the old files have the member's certificate, and lack only the program's."""
    run(new, "d", before)
    directory = new.host("a").paths.etcd
    old = shutil.copytree(directory, new.node("a").root / "old", symlinks=True)
    run(new, "d", CREATE)
    new.off("a")
    shutil.rmtree(directory)
    old.rename(directory)
    new.boot("a")
    new.timers(rounds=2)
    certificates = owned(new)
    run(new, "a", f"mesh remove d --key {key(new)}")
    new.settle()
    assert_revoked(new, "a", certificates)
