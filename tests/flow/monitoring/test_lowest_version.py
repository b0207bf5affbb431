"""A member whose keel is too old causes one warning."""

from keel.mesh.etcd.rotation import root_copy
from keel.mesh.membership.records import VERSIONS
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_voters
from tests.flow.held import says, status_json
from tests.flow.threats.threats_kit import admit_key, keep

world = given(three_voters)

KINDS_OF_0_6 = """admission alert-log ballot call-back credentials crl domain-name election genesis
handover health history holder key-removal package reach recovery-file recovery-key recovery-seed
refused-clients removal replacement reset restart rotation rotation-phase self settings signer-copy
signing typed vote"""
WORDS_OF_0_6 = tuple(f"{kind}.v1" for kind in KINDS_OF_0_6.split())
WORDS_OF_0_9 = (*WORDS_OF_0_6, "formation.v1", "port-certificate.v1", "quota.v1", "sockets.v1")


def announce(world, words):
    record = says(world, "c", versions=words)
    for name in "abc":
        keep(world, name, [record])
    world.host("c").paths.self_signed.unlink()  # Otherwise c suspects a clone.


def warned(world, name="a"):
    return [one["code"] for one in status_json(world.host(name))["warnings"]]


def test_this_release_announces_every_word_that_the_previous_release_looks_for():
    assert set(WORDS_OF_0_9) <= set(VERSIONS)


def test_a_member_of_the_previous_release_causes_no_warning(world):
    announce(world, WORDS_OF_0_9)
    assert warned(world) == []


def test_an_older_member_causes_one_warning_until_its_first_sync_after_the_upgrade(world):
    announce(world, WORDS_OF_0_6)
    assert (warned(world), warned(world, "c")) == (["member-too-old"], [])
    world.sync("c")
    assert warned(world) == []


def test_an_older_member_cannot_become_the_signer(world):
    announce(world, WORDS_OF_0_6)
    status, error = document(world, "a", "mesh etcd signer move c")
    assert (status, error["rule"]) == (3, "signer-unfit")


def test_a_member_without_a_self_record_is_not_too_old_and_keeps_no_copy(world):
    keep(world, "a", [admit_key(world, "a", "x")])
    assert "member-too-old" not in warned(world)
    assert {member.name for member in root_copy.keepers(world.loaded("a"))} == {"b", "c"}
