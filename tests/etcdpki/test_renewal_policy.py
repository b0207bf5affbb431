"""When a certificate is renewed."""

from datetime import timedelta
from ipaddress import IPv6Address

from keel.mesh.etcdpki import renewal_policy
from keel.mesh.etcdpki.renewal_policy import ChainView, Term
from keel.values.record_types import replace
from tests.cases import cases
from tests.etcdpki import make as pki
from tests.etcdpki.make import ADDRESS, NOW

UNDER = pki.intermediate()
LEAF = pki.member(UNDER).leaf
CLIENT = pki.client(UNDER).leaf
ROOT = pki.root().certificate


def term(certificate, issuer=UNDER.certificate, address=ADDRESS):
    return Term(certificate=certificate, issuer=issuer, address=address)


DUE = term(LEAF).due
VIEW = ChainView(intermediate=term(UNDER.certificate, ROOT), leaves=(term(LEAF), term(CLIENT)))
SECOND = timedelta(seconds=1)


def due(view, after):
    """Return whether the intermediate is due, and whether the leaf certificates are due."""
    now = NOW + after
    return view.needs_intermediate(now), view.needs_leaves(now)


def test_each_member_renews_at_a_different_time_within_the_allowed_range():
    third = LEAF.not_valid_after_utc - (LEAF.not_valid_after_utc - LEAF.not_valid_before_utc) / 3
    found = {term(LEAF, address=IPv6Address(f"fd00::{number}")).due for number in range(1, 9)}
    assert len(found) == 8
    assert all(third <= due <= third + timedelta(hours=31) for due in found if due)


@cases(
    "moment, due, late",
    {
        "before": (-SECOND, False, False),
        "its moment": (timedelta(), True, False),
        "within a day": (renewal_policy.LATE - SECOND, True, False),
        "after a day": (renewal_policy.LATE, True, True),
    },
)
def test_a_renewal_is_due_at_its_time_and_late_a_day_afterwards(moment, due, late):
    assert DUE is not None
    assert term(LEAF).is_due(DUE + moment) is due
    assert term(LEAF).is_late(DUE + moment) is late


def test_a_certificate_that_expires_with_its_issuer_is_never_due():
    late = term(pki.member(UNDER, now=NOW + timedelta(days=350)).leaf)
    assert late.due is None
    assert not late.is_due(NOW + timedelta(400))
    assert not late.is_late(NOW + timedelta(400))


AHEAD = NOW + timedelta(days=400)
FUTURE = pki.intermediate(now=AHEAD)
FUTURE_LEAF = pki.member(FUTURE, now=AHEAD).leaf
DAY, LONG_AGO = timedelta(days=1), -timedelta(days=20000)


@cases(
    "view, after, wanted",
    {
        "nothing is due": (VIEW, DAY, (False, False)),
        "the leaves are due": (VIEW, 22 * DAY, (False, True)),
        "the intermediate as well": (VIEW, 262 * DAY, (True, True)),
        "leaves of an old intermediate": (replace(VIEW, leaves_outdated=True), DAY, (False, True)),
        "a key waits for its grant": (replace(VIEW, outdated=True), DAY, (True, False)),
        "nobody accepts a leaf of a revoked one, due or not": (
            replace(VIEW, revoked=True, leaves_outdated=True),
            22 * DAY,
            (True, False),
        ),
        "a leaf that a clock made which ran ahead": (
            replace(VIEW, leaves=(term(pki.member(UNDER, now=NOW + 20 * DAY).leaf), term(CLIENT))),
            DAY,
            (False, True),
        ),
        "an intermediate of such a clock, whose leaves follow": (
            ChainView(
                intermediate=term(FUTURE.certificate, ROOT),
                leaves=(term(FUTURE_LEAF, FUTURE.certificate),),
            ),
            DAY,
            (True, False),
        ),
        "a clock that is behind": (VIEW, LONG_AGO, (False, False)),
        "and no root": (
            replace(VIEW, intermediate=term(UNDER.certificate, None)),
            LONG_AGO,
            (False, False),
        ),
    },
)
def test_the_intermediate_and_the_leaf_certificates_become_due_separately(view, after, wanted):
    assert due(view, after) == wanted
