"""Finding the members with corrupt data by comparing all hashes."""

import pytest

from keel.mesh.etcd.local.data_hash import agree, differing

X, Y, Z = ((9, 4, one) for one in (1, 2, 3))


@pytest.mark.parametrize(
    ("said", "wrong"),
    [
        ((X, X, Y), {2}),
        ((X, Y, X, X, Z), {1, 4}),
        ((X, X, X), set()),
        ((X, X, None), set()),
        ((X, None, Y), set()),
        ((X, Y), set()),
        ((None, None), set()),
        ((), set()),
    ],
    ids=["one", "two of five", "none", "one silent", "no majority", "two voters", "silence", "no"],
)
def test_members_that_differ_from_the_majority_are_found(said, wrong):
    assert differing(dict(enumerate(said))) == wrong


@pytest.mark.parametrize(("said", "same"), [((X, X), True), ((X, Y), False), ((X, None), False)])
def test_agreement_needs_the_same_hash_from_every_member(said, same):
    assert agree(dict(enumerate(said))) is same
