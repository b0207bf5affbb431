"""Key pairs and signatures."""

import base64

import pytest

from keel.mesh.membership import key_pairs
from keel.results.errors import BadValue
from keel.values.types import Secret, SigningKey
from tests.cases import cases

SEED = Secret(bytes(range(32)))
PAIR = key_pairs.signing_pair(SEED)


@cases(
    "public, signature",
    {
        "key-not-hex": ("zz" * 32, bytes(64)),
        "key-too-short": ("ab" * 31, bytes(64)),
        "signature-empty": (PAIR.public, b""),
        "signature-too-long": (PAIR.public, bytes(65)),
        "key-of-small-order": ("00" * 32, bytes(64)),
    },
)
def test_a_malformed_key_or_signature_fails_verification_without_an_exception(public, signature):
    assert not key_pairs.verify(SigningKey(public), b"", signature)


def test_a_wireguard_pair_follows_from_its_secret_as_rfc_7748_says():
    private = bytes.fromhex("77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a")
    public = bytes.fromhex("8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a")
    assert key_pairs.wg_pair(Secret(private)).public == base64.b64encode(public).decode()


def test_a_wireguard_key_is_kept_clamped_as_wg_shows_it():
    pair = key_pairs.wg_pair(Secret(b"\xff" * 32))
    assert pair.private.reveal() == b"\xf8" + b"\xff" * 30 + b"\x7f"


@cases(
    "call",
    {
        "seed-too-short": lambda: key_pairs.signing_pair(Secret(bytes(31))),
        "private-too-long": lambda: key_pairs.wg_pair(Secret(bytes(33))),
    },
)
def test_keys_of_another_length_are_refused(call):
    with pytest.raises(BadValue):
        call()


def test_the_repr_of_a_key_pair_hides_the_secret():
    assert "hidden" in repr(PAIR)
    assert SEED.reveal().hex() not in repr(PAIR)
