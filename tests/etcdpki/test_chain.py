"""Chains are verified before they are stored or installed."""

from contextlib import nullcontext
from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError

from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.chain import check_credential, check_grant
from keel.mesh.etcdpki.profile import CertificateKind
from keel.results.errors import PkiRejected
from keel.values.record_types import replace
from tests.cases import cases
from tests.etcdpki import make
from tests.etcdpki.make import Changes
from tests.raises import raises

ROOT = make.root()
INTERMEDIATE = make.intermediate()
GOOD = {
    CertificateKind.MEMBER: make.member(),
    CertificateKind.CLIENT: make.client(),
    CertificateKind.SERVER: make.server(),
    CertificateKind.PROGRAM: make.program(),
}
MEMBER, CLIENT, SERVER, PROGRAM = GOOD.values()
SECOND = timedelta(seconds=1)


def _intermediate(**changes):
    return make.rebuilt(INTERMEDIATE.certificate, Changes(**changes), signer=ROOT.key)


@pytest.mark.parametrize("kind", GOOD)
def test_a_good_credential_may_be_installed(kind):
    trusted = [make.root(generation=2).certificate, ROOT.certificate]
    check_credential(GOOD[kind], trusted, kind=kind, now=make.NOW, address=make.ADDRESS)


@cases(
    "credential, kind, check",
    {
        "another key": (replace(MEMBER, key=make.key("x")), CertificateKind.MEMBER, "key-match"),
        "no intermediate": (replace(MEMBER, chain=()), CertificateKind.MEMBER, "chain-length"),
        "two above it": (
            replace(MEMBER, chain=MEMBER.chain * 2),
            CertificateKind.MEMBER,
            "chain-length",
        ),
        "a member's leaf for a root's": (MEMBER, CertificateKind.SERVER, "chain-length"),
        "another root": (
            make.member(make.intermediate(make.root(generation=2))),
            CertificateKind.MEMBER,
            "chain-root",
        ),
        "a client's leaf for a member's": (CLIENT, CertificateKind.MEMBER, "subject"),
        "another intermediate": (
            replace(MEMBER, chain=(make.intermediate(number=2).certificate,)),
            CertificateKind.MEMBER,
            "issuer",
        ),
        "an intermediate outside the profile": (
            replace(MEMBER, chain=(_intermediate(not_after=make.NOW + timedelta(days=400)),)),
            CertificateKind.MEMBER,
            "life",
        ),
    },
)
def test_a_bad_credential_is_not_installed(credential, kind, check):
    with raises(PkiRejected, check):
        check_credential(
            credential, [ROOT.certificate], kind=kind, now=make.NOW, address=make.ADDRESS
        )


@cases(
    "moment, sound",
    {
        "its first second": (MEMBER.leaf.not_valid_before_utc, True),
        "its last": (MEMBER.leaf.not_valid_after_utc, True),
        "before": (MEMBER.leaf.not_valid_before_utc - SECOND, False),
        "after": (MEMBER.leaf.not_valid_after_utc + SECOND, False),
    },
)
def test_a_chain_is_valid_from_its_first_to_its_last_second(moment, sound):
    with nullcontext() if sound else pytest.raises(PkiRejected, match="chain-dates"):
        check_credential(
            MEMBER,
            [ROOT.certificate],
            kind=CertificateKind.MEMBER,
            now=moment,
            address=make.ADDRESS,
        )


@cases(
    "over, check",
    {
        "good": ({}, None),
        "no root": ({"root": INTERMEDIATE.certificate}, "subject"),
        "another mesh's root": ({"mesh": make.OTHER_MESH}, "grant-mesh"),
        "another member's": ({"address": make.OTHER_ADDRESS}, "subject"),
        "another key's": ({"key": certs.public_key_hash(ROOT.certificate)}, "grant-key"),
        "intermediate that ended": ({"now": make.NOW + timedelta(days=366)}, "chain-dates"),
        "root that ended": ({"now": make.NOW + timedelta(days=3651)}, "chain-dates"),
    },
)
def test_a_grant_must_match_this_members_mesh_address_and_key(over, check):
    arguments = {
        "intermediate": INTERMEDIATE.certificate,
        "root": ROOT.certificate,
        "mesh": make.MESH,
        "address": make.ADDRESS,
        "key": certs.public_key_hash(INTERMEDIATE.certificate),
        "now": make.NOW,
    } | over
    with nullcontext() if check is None else pytest.raises(PkiRejected, match=check):
        check_grant(**arguments)


@pytest.mark.parametrize(
    ("made", "name", "check"),
    [
        (PROGRAM, "patroni", None),
        (PROGRAM, "haproxy", "chain-address"),
        (make.program(address=make.OTHER_ADDRESS), "patroni", "alternative-name"),
        (CLIENT, "patroni", "chain-length"),
    ],
    ids=["good", "another program's", "another member's", "keel's"],
)
def test_a_programs_certificate_must_match_the_program_and_the_member(made, name, check):
    with nullcontext() if check is None else pytest.raises(PkiRejected, match=check):
        check_credential(
            made,
            [ROOT.certificate],
            now=make.NOW,
            address=make.ADDRESS,
            kind=CertificateKind.PROGRAM,
            program=name,
        )


@pytest.mark.parametrize("kind", GOOD)
def test_cryptography_accepts_each_certificate_only_for_its_purpose(kind):
    """test_linters.py has the checks by openssl and the linters."""
    policy = PolicyBuilder().store(Store([ROOT.certificate])).time(make.NOW.replace(tzinfo=None))
    server = policy.build_server_verifier(x509.IPAddress(make.ADDRESS))
    above = list(GOOD[kind].chain)
    serves = kind in (CertificateKind.MEMBER, CertificateKind.SERVER)
    with nullcontext() if serves else pytest.raises(VerificationError):
        server.verify(GOOD[kind].leaf, above)
    with nullcontext() if kind is not CertificateKind.SERVER else pytest.raises(VerificationError):
        policy.build_client_verifier().verify(GOOD[kind].leaf, above)
