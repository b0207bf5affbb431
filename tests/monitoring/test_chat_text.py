"""Alerts as messages for chat services, and as entries of the history."""

from datetime import UTC, datetime

import pytest

from keel.formats import codec
from keel.mesh.monitoring.alerting import alert_state, chat_text
from keel.mesh.monitoring.alerting.alert_records import MAX_HISTORY, MAX_OPEN, Alerts, Event
from keel.mesh.monitoring.alerting.notices import Notice, mark_logged
from keel.mesh.monitoring.problems.problem import Problem, Severity

NOW = datetime(2026, 1, 1, tzinfo=UTC)
HINT = "check b. If b runs, run `ssh root@b`"


def notice(text, remedy="fix it", severity=Severity.WARNING, event=Event.RAISED):
    warning = Problem(code="x", severity=severity, text=text, remedy=remedy)
    return Notice(event, alert_state.new_alert(warning, NOW))


def test_the_worst_news_comes_first():
    notices = [notice("old", event=Event.CLOSED), notice("bad", HINT, Severity.CRITICAL)]
    fields = chat_text.webhook_fields("a", notices)
    steps = "hint:\n1. Check b.\n2. If b runs, run:\n     ssh root@b"
    body = f"critical: bad (x)\n{steps}\n\nresolved: no longer true: old (x)"
    assert fields["text"] == fields["content"] == f"keel on a: critical, resolved\n```\n{body}\n```"


def test_foreign_text_mentions_nobody_and_stays_in_the_code_block():
    foreign = "\n```\n<!channel> <@123> <http://x|y> x@everyone @ops **bold**"
    fields = chat_text.webhook_fields("a", [notice(foreign, foreign)])
    assert fields["allowed_mentions"] == {"parse": []}
    assert "<" not in str(fields["text"])
    for text in (str(fields["text"]), str(fields["content"])):
        assert text.count("`") == 6
        assert not any(mention in text for mention in ("@123", "@everyone", "@ops"))


@pytest.mark.parametrize("count", [1, 3, 30])
@pytest.mark.parametrize("char", ["x", "&", "@", "\N{FIRE}"])
def test_a_message_fits_and_counts_what_it_leaves_out(char, count):
    notices = [notice(char * 3000, "y" * chat_text.MAX_LINE_BYTES)] * count
    fields = chat_text.webhook_fields("n" * 63, notices)
    for text in (str(fields["text"]), str(fields["content"])):
        assert len(text.encode()) <= 2000
        assert count == 1 or f"{count - text.count('warning: ')} more" in text


def test_a_long_hint_is_replaced_instead_of_cut():
    assert chat_text.body([notice("bad", "y" * 900)]).endswith("hint: Run:\n    keel mesh status")


def test_the_history_is_bounded_and_has_no_reminders():
    notices = [notice("\N{FIRE}" * 999)] * MAX_OPEN + [notice("again", event=Event.REMINDER)]
    alerts = mark_logged(Alerts(), notices, NOW)
    assert [past.event for past in alerts.history] == [Event.RAISED] * MAX_HISTORY
    assert len(codec.dumps(alerts)) < 100_000
