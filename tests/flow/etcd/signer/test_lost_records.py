"""The signer comes back from old files, which lack the renewals of a program's certificate.

A revocation must then cover those certificates too, or keel must advise a new root.
"""

import shutil

import pytest

from keel.mesh.etcd.credentials import commands as credential_commands
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from tests.flow.arranged import arranged, given
from tests.flow.commands import typed
from tests.flow.etcd.signer.move_and_replace_kit import gone, rounds
from tests.flow.growing import days, three_voters
from tests.flow.held import crl, status_json
from tests.flow.removing import sign
from tests.flow.replace import replace_kit

pytestmark = pytest.mark.simulated_hours

ADVICE = "revocation-incomplete"
NEW_ROOT = "keel mesh etcd rotate-ca start --follow"


def backup(world):
    return world.net.nodes["b"].root / "backup-of-a"


def issued(world, name):
    return world.net.nodes[name].root / "issued"


def renew_three_times(world):
    """Each member has a program. The backup of the signer a lacks their last three certificates."""
    for name in "abc":
        credential_commands.provide(world.host(name), world.loaded(name), "app", "postgres", None)
        issued(world, name).mkdir()
    world.timers()
    shutil.copytree(world.net.nodes["a"].root / "var/lib", backup(world))
    for month in range(4):
        for name in "abc":
            installed = world.host(name).paths.installed_credential("app") / "cert.pem"
            shutil.copy(installed, issued(world, name) / str(month))
        if month < 3:
            days(world, 31)
            world.timers(rounds=3)
    return world


@given
@arranged
def world(scratch):
    return renew_three_times(three_voters(scratch))


@given
@arranged
def with_key(scratch):
    return renew_three_times(replace_kit.three(scratch))


def still_valid(world, name, signer):
    """Count the certificates of the member's program that the signer's CRL does not list."""
    leaves = {
        certs.parse_pem_certificates(path.read_bytes(), most=1)[0]
        for path in issued(world, name).iterdir()
    }
    assert len(leaves) == 4
    return sum(not crl(world, signer).revokes(leaf) for leaf in leaves)


def advised(world, name):
    return {one["code"]: one["remedy"] for one in status_json(world.host(name))["advice"]}


def restore_disk(world):
    node = world.net.nodes["a"]
    node.power_off()
    shutil.rmtree(node.root / "var/lib")
    shutil.copytree(backup(world), node.root / "var/lib")
    world.boot("a")
    world.settle()
    world.timers(rounds=3)
    return "a"


def take_over(world):
    gone(world)
    replace_kit.run(world, "b", f"mesh etcd signer replace --from {backup(world)}/keel/etcd")
    rounds(world, "bc", 3)
    return "b"


def replace(world):
    gone(world)
    source = f"--key {replace_kit.key(world)} --from {backup(world)}/keel/etcd"
    replace_kit.replace(world, "b", "a", source)
    rounds(world, "bc", 3)
    return "b"


@pytest.mark.parametrize("come_back", [restore_disk, take_over, replace])
def test_revoke_covers_the_certificates_that_the_signer_has_forgotten(with_key, come_back):
    signer = come_back(with_key)
    status, out, _ = typed(with_key, "c", "mesh etcd credentials app --revoke")
    assert (status, out) == (0, "Revoked the certificates of app.")
    assert still_valid(with_key, "c", signer) == 0
    assert ADVICE in advised(with_key, signer)


def test_revoke_covers_every_export_of_a_name(world):
    for number in range(3):
        place = world.net.nodes["c"].root / f"export-{number}"
        replace_kit.run(world, "c", f"mesh etcd credentials laptop --out {place}")
    take_over(world)
    before = len(crl(world, "b").revoked)
    replace_kit.run(world, "c", "mesh etcd credentials laptop --revoke")
    assert len(crl(world, "b").revoked) == before + 3


def test_a_member_forgets_a_certificate_that_has_expired(world):
    assert len(files.load_credential(world.host("c"), "app").earlier) == 3
    for _ in range(10):
        days(world, 31)
        world.timers(rounds=2)
    assert len(files.load_credential(world.host("c"), "app").earlier) == 11


def test_revoke_on_the_restored_machine_advises_a_new_root(world):
    """This machine has forgotten the certificates as the signer, and as the program's member."""
    restore_disk(world)
    status, _, notes = typed(world, "a", "mesh etcd credentials app --revoke")
    assert status == 0
    assert still_valid(world, "a", "a") > 0
    assert NEW_ROOT in " ".join(notes)
    assert NEW_ROOT in advised(world, "a")[ADVICE]


def test_a_removal_after_a_restored_disk_advises_a_new_root(world):
    restore_disk(world)
    world.net.nodes["c"].power_off()
    sign(world, "a", "c")
    world.timers("a", rounds=2)
    assert still_valid(world, "c", "a") == 2
    assert NEW_ROOT in advised(world, "a")[ADVICE]


def test_a_removal_after_a_takeover_with_old_files_advises_a_new_root(with_key):
    """The old signer's copies for the recovery key were complete, but the operator used none."""
    take_over(with_key)
    replace_kit.replace(with_key, "b", "a")
    assert still_valid(with_key, "a", "b") == 3
    assert NEW_ROOT in advised(with_key, "b")[ADVICE]


def test_the_advice_ends_with_the_new_root(world):
    restore_disk(world)
    replace_kit.run(world, "a", "mesh etcd credentials app --revoke")
    replace_kit.run(world, "a", "mesh etcd recover")
    world.rest(*"abc")
    assert ADVICE in advised(world, "a")
    replace_kit.run(world, "a", "mesh etcd replace-ca-now --confirm a")
    world.rest(*"abc")
    assert ADVICE not in advised(world, "a")


def test_the_newest_copy_needs_no_new_root(with_key):
    gone(with_key)
    replace_kit.replace(with_key, "b", "a")
    rounds(with_key, "bc", 3)
    assert still_valid(with_key, "a", "b") == 0
    assert ADVICE not in advised(with_key, "b")
