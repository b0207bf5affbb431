"""What counts as a sign of life."""

from datetime import UTC, datetime

from keel.errors import BadSignature, PeerError
from keel.mesh.channel import broadcast

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_a_signed_refusal_is_an_answer_and_silence_or_a_forged_word_is_none():
    assert broadcast.time_answered(PeerError("b", "channel-stale", "old", signed_at=NOW)) == NOW
    assert broadcast.time_answered(PeerError("b", "timeout", "no answer")) is None
    assert broadcast.time_answered(BadSignature("the answer")) is None
