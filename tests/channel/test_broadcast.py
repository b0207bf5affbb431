"""Which replies show that a member is alive."""

from datetime import UTC, datetime

from keel.mesh.channel import broadcast
from keel.results.errors import BadSignature, PeerError

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_a_signed_refusal_counts_as_a_response_but_a_timeout_or_a_bad_signature_does_not():
    assert broadcast.time_answered(PeerError("b", "channel-stale", "old", signed_at=NOW)) == NOW
    assert broadcast.time_answered(PeerError("b", "timeout", "no answer")) is None
    assert broadcast.time_answered(BadSignature("the answer")) is None
