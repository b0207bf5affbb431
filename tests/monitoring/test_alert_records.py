"""A long text is shortened for the history and for other members."""

from keel.mesh.monitoring.alerting.alert_records import MAX_HISTORY_TEXT_BYTES, shortened


def test_a_long_text_ends_after_a_whole_word():
    for length in range(1, 12):
        text = shortened("x" * length + " connection" * 30)
        assert text.endswith(" connection...")
        assert len(text.removesuffix("...")) <= MAX_HISTORY_TEXT_BYTES


def test_a_text_without_blanks_keeps_its_beginning():
    text = "critical: " + "x" * 300
    assert shortened(text) == f"{text[:MAX_HISTORY_TEXT_BYTES]}..."


def test_a_short_text_stays_whole():
    assert shortened("connection refused") == "connection refused"
