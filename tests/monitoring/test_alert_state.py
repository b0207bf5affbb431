"""An alert is sent once, repeated daily, and closed when its warning clears."""

from datetime import UTC, datetime, timedelta

from keel.mesh.monitoring.alerting import alert_records, alert_state, notices
from keel.mesh.monitoring.alerting.alert_records import MAX_OPEN, Alerts, Event
from keel.mesh.monitoring.problems.catalog import warn
from keel.values.record_types import replace

NOW = datetime(2026, 1, 1, tzinfo=UTC)
HOLD, REMIND = timedelta(minutes=5), timedelta(days=1)
AT_ONCE = warn("etcd-failed", subject="renewal", detail="no answer")
SLOW = warn("member-down", subject="b", detail="no answer for 50 s")
HOOK, MAIL = "webhook 1", "mail root"
SECOND = timedelta(seconds=1)


def update(state, *warnings, at=NOW):
    return alert_state.update(state, warnings, at)


def send(state, channel, at=NOW):
    items = notices.due(state, channel, at)
    return notices.mark_sent(state, channel, items, at), [item.event for item in items]


def fail(state, channel, text, at):
    return notices.mark_failed(state, channel, notices.due(state, channel, at), text, at)


def test_a_channel_is_notified_once_and_reminded_daily():
    state, events = send(update(Alerts(), AT_ONCE), HOOK)
    assert events == [Event.RAISED]
    for at, wanted in (
        (NOW, []),
        (NOW + REMIND - SECOND, []),
        (NOW + REMIND, [Event.REMINDER]),
        (NOW + REMIND + SECOND, []),
        (NOW + 2 * REMIND, [Event.REMINDER]),
    ):
        state, events = send(update(state, AT_ONCE, at=at), HOOK, at)
        assert events == wanted


def test_a_clock_that_was_ahead_does_not_delay_an_alert():
    year = timedelta(days=365)
    ahead = NOW + year
    state, _ = send(update(Alerts(), AT_ONCE, at=ahead), HOOK, ahead)
    assert send(update(state, AT_ONCE, at=NOW), HOOK)[1] == [Event.REMINDER]
    slow = update(update(Alerts(), SLOW, at=ahead), SLOW, at=NOW)
    assert [item.event for item in notices.due(slow, HOOK, NOW)] == [Event.RAISED]


def test_a_resolved_alert_is_kept_until_every_notified_channel_knows():
    state, _ = send(update(Alerts(), AT_ONCE), HOOK)
    state, _ = send(state, MAIL)
    state, _ = send(update(state), HOOK)
    assert len(state.open) == 1
    assert notices.due(state, HOOK, NOW) == ()
    state, events = send(update(state), MAIL)
    assert (events, state.open) == ([Event.CLOSED], ())


def test_a_warning_that_clears_within_five_minutes_raises_no_alert():
    state = update(Alerts(), SLOW)
    assert notices.due(state, HOOK, NOW + HOLD - SECOND) == ()
    assert update(state, at=NOW + HOLD - SECOND).open == ()
    assert [item.event for item in notices.due(state, HOOK, NOW + HOLD)] == [Event.RAISED]


def test_an_alert_stays_the_same_when_its_text_changes():
    state, _ = send(update(Alerts(), SLOW), HOOK, NOW + HOLD)
    later = warn("member-down", subject="b", detail="no answer for 600 s")
    state = update(state, later, at=NOW + 2 * HOLD)
    assert (len(state.open), state.open[0].text, state.open[0].since) == (1, later.text, NOW)
    assert notices.due(state, HOOK, NOW + 2 * HOLD) == ()


def test_a_warning_that_returns_before_its_resolution_was_sent_is_raised_again():
    state, _ = send(update(Alerts(), AT_ONCE), HOOK)
    state = update(update(state), AT_ONCE, at=NOW + HOLD)
    assert state.open[0].since == NOW + HOLD
    assert [item.event for item in notices.due(state, HOOK, NOW + HOLD)] == [Event.RAISED]


def test_a_failed_notice_stays_due_and_the_failure_keeps_its_start_time():
    state = fail(update(Alerts(), AT_ONCE), HOOK, "no answer", NOW)
    state = fail(state, HOOK, "it answered 500", NOW + HOLD)
    (failing,) = state.failing
    assert (failing.since, failing.text) == (NOW, "it answered 500")
    state, events = send(state, HOOK, NOW + HOLD)
    assert (events, state.failing) == ([Event.RAISED], ())


def test_sending_one_alert_keeps_an_alert_that_is_not_due_yet():
    state, events = send(update(Alerts(), AT_ONCE, SLOW), HOOK)
    assert events == [Event.RAISED]
    state = notices.keep_channels(state, [HOOK])
    assert [one.code for one in state.open] == ["etcd-failed", "member-down"]
    later = NOW + HOLD
    assert send(update(state, AT_ONCE, SLOW, at=later), HOOK, later)[1] == [Event.RAISED]


def test_a_channel_that_was_removed_from_the_spec_keeps_no_alert_open():
    state, _ = send(update(Alerts(), AT_ONCE), HOOK)
    state = fail(update(state), HOOK, "no answer", NOW)
    state = notices.keep_channels(state, [MAIL])
    assert (state.open, state.failing) == ((), ())


def test_the_journal_is_always_a_channel():
    state, _ = send(update(Alerts(), AT_ONCE), alert_records.JOURNAL)
    assert notices.keep_channels(state, []) == state


def test_the_number_of_open_alerts_is_limited():
    many = [warn("etcd-failed", subject=str(number)) for number in range(MAX_OPEN + 9)]
    assert len(update(Alerts(), *many).open) == MAX_OPEN


def test_a_warning_that_returns_briefly_does_not_cancel_an_unsent_resolution():
    state, _ = send(update(Alerts(), SLOW), HOOK, NOW + HOLD)
    state = fail(update(state, at=NOW + 2 * HOLD), HOOK, "no answer", NOW + 2 * HOLD)
    state = update(state, SLOW, at=NOW + 3 * HOLD)
    later = NOW + 3 * HOLD + SECOND
    state, events = send(update(state, at=later), HOOK, later)
    assert (events, state.open) == ([Event.CLOSED], ())


def test_a_member_that_comes_and_goes_does_not_hide_the_loss_of_another():
    dead = warn("member-down", subject="c", detail="no answer for 50 s")
    state, sent = Alerts(), []
    for minute in range(60):
        at = NOW + timedelta(minutes=minute)
        flapping = [SLOW] if minute % 4 < 2 else []
        state = update(state, *flapping, *([dead] if minute >= 40 else []), at=at)
        sent += [(one.event, one.alert.subject) for one in notices.due(state, HOOK, at)]
        state, _ = send(state, HOOK, at)
    assert sent == [(Event.RAISED, "b"), (Event.RAISED, "c")]


def test_a_message_for_people_keeps_a_consequence_that_is_worse_than_its_cause():
    cause = warn("host-name-unresolved", subject="b", detail="no such name")
    state = update(Alerts(), cause, replace(SLOW, caused_by=cause.code))
    shown = notices.for_people(notices.due(state, HOOK, NOW + HOLD))
    assert [(one.alert.code, bool(one.hint)) for one in shown] == [
        ("host-name-unresolved", True),
        ("member-down", False),
    ]
