"""What proves that the cluster lacks a member's writes."""

import pytest

from keel.mesh.etcd.cluster.divergence_policy import (
    Agreement,
    Hashed,
    of_cluster,
    of_hashes,
    of_terms,
)
from keel.mesh.etcdmsg.cluster_messages import Term, TermsAnswer

SAME, DIFFERS, UNCLEAR, OPEN, DISPUTED = Agreement


@pytest.mark.parametrize(
    ("other", "if_current", "if_lagging"),
    [
        (Hashed(20, 10, 7), SAME, SAME),
        (Hashed(20, 10, 8), DIFFERS, DIFFERS),
        (Hashed(19, 10, 8), DIFFERS, OPEN),
        (Hashed(30, -1, 8), DIFFERS, OPEN),
        (Hashed(30, 25, 8), UNCLEAR, UNCLEAR),
        (Hashed(20, 15, 8), UNCLEAR, UNCLEAR),
    ],
)
def test_hashes(other, if_current, if_lagging):
    own = Hashed(20, 10, 7)
    assert of_hashes(own, other, is_current=True) is if_current
    assert of_hashes(own, other, is_current=False) is if_lagging


def log(terms, commit, cluster=1):
    listed = tuple(Term(number=number, first=first) for first, number in terms.items())
    return TermsAnswer(cluster=cluster, first=min(terms), commit=commit, terms=listed)


@pytest.mark.parametrize(
    ("other", "verdict"),
    [
        (log({1: 2, 30: 3, 41: 4}, 50), SAME),
        (log({35: 3}, 50), SAME),
        (log({1: 2, 30: 3, 40: 4}, 50), DIFFERS),
        (log({1: 2, 25: 3}, 50), DIFFERS),  # Both sides have elected a leader of term 3.
        (log({1: 2, 20: 3}, 25), DIFFERS),
        (log({1: 2}, 25), OPEN),
        (log({41: 9}, 50), UNCLEAR),
        (log({1: 7}, 50, cluster=2), OPEN),
    ],
)
def test_terms(other, verdict):
    assert of_terms(log({10: 2, 30: 3}, 40), other) is verdict


@pytest.mark.parametrize(
    ("others", "verdict"),
    [
        ((), SAME),
        ((DIFFERS,), DISPUTED),
        ((DIFFERS, DIFFERS), DIFFERS),
        ((DIFFERS, SAME), SAME),
        ((DIFFERS, OPEN), DISPUTED),
        ((OPEN, OPEN), OPEN),
        ((UNCLEAR, OPEN), UNCLEAR),
        ((DIFFERS, DIFFERS, DIFFERS, SAME), DIFFERS),
        ((DIFFERS, DIFFERS, OPEN, OPEN), DISPUTED),
        ((SAME, OPEN, OPEN, OPEN), OPEN),
    ],
)
def test_only_a_majority_of_all_voters_decides(others, verdict):
    assert of_cluster(others) is verdict
