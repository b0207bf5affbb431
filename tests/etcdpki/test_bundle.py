"""The trust file has one encoding, and damage never leaves it with fewer roots."""

from itertools import permutations

import pytest
from hypothesis import example, given, settings, strategies as st

from keel.mesh.etcdpki import bundle, certs
from keel.results.errors import PkiRejected
from tests.cases import cases
from tests.etcdpki import make
from tests.etcdpki.make import Changes
from tests.raises import raises

ONE = make.root(generation=1).certificate
TWO = make.root(generation=2).certificate
TEN = make.root(generation=10).certificate
FOREIGN = make.root(mesh=make.OTHER_MESH, generation=2).certificate
BUNDLE = bundle.encode_bundle([ONE, TWO])


def _again(root, key):
    """A second root of the same name."""
    return make.rebuilt(
        root, Changes(serial=int.from_bytes(make.serial("again"), "big") >> 1), signer=make.key(key)
    )


def test_a_bundle_has_one_form_whatever_the_order():
    for roots in permutations([ONE, TEN]):
        raw = bundle.encode_bundle(roots)
        assert raw == certs.pem(TEN) + certs.pem(ONE)
        assert bundle.parse_bundle(raw) == (TEN, ONE)


@cases(
    "roots, check",
    {
        "none": ([], "bundle-size"),
        "three": ([ONE, TWO, TEN], "bundle-size"),
        "one twice": ([ONE, ONE], "bundle-generation"),
        "two of one generation": ([ONE, _again(ONE, f"root {make.MESH} 1")], "bundle-generation"),
        "two meshes": ([ONE, FOREIGN], "bundle-mesh"),
        "an intermediate": ([make.intermediate().certificate], "subject"),
        "not self-signed": ([make.rebuilt(ONE, Changes(), signer=make.key("x"))], "signature"),
    },
)
def test_an_invalid_set_of_roots_is_not_written(roots, check):
    with raises(PkiRejected, check):
        bundle.encode_bundle(roots)


@cases(
    "raw, check",
    {
        "empty": (b"", "pem"),
        "older first": (certs.pem(ONE) + certs.pem(TWO), "bundle-order"),
        "one twice": (certs.pem(TWO) * 2, "bundle-generation"),
        "three blocks": (BUNDLE + certs.pem(ONE), "pem"),
        "a key in it": (BUNDLE + make.key("x").reveal(), "pem"),
        "an intermediate too": (BUNDLE + certs.pem(make.intermediate().certificate), "pem"),
        "an intermediate beside a root": (
            certs.pem(ONE) + certs.pem(make.intermediate().certificate),
            "subject",
        ),
        "line ends": (BUNDLE.replace(b"\n", b"\r\n"), "pem"),
    },
)
def test_an_invalid_bundle_is_rejected_by_the_matching_check(raw, check):
    with raises(PkiRejected, check):
        bundle.parse_bundle(raw)


def _parsed(raw):
    try:
        return bundle.parse_bundle(raw)
    except PkiRejected:
        return None


@given(st.integers(0, len(BUNDLE) - 1))
@settings(max_examples=300)
@example(len(certs.pem(TWO)))
def test_a_truncated_bundle_is_an_error_unless_it_ends_between_two_roots(length):
    """A bundle that is cut after a whole block is a valid, smaller bundle.

    For that reason bundles are compared by fingerprints before they are installed.
    """
    found = _parsed(BUNDLE[:length])
    assert found == ((TWO,) if length == len(certs.pem(TWO)) else None)


@pytest.mark.filterwarnings("ignore:Parsed a negative serial number")
@given(st.integers(0, len(BUNDLE) - 1), st.integers(0, 255))
@settings(max_examples=500)
@example(1005, 47)
def test_no_changed_byte_goes_unnoticed(position, value):
    changed = BUNDLE[:position] + bytes([value]) + BUNDLE[position + 1 :]
    assert _parsed(changed) == ((TWO, ONE) if changed == BUNDLE else None)
