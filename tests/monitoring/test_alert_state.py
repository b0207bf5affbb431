"""Alerted once, reminded daily, closed when gone, kept across restarts."""

from datetime import UTC, datetime, timedelta

from keel.mesh.monitoring import alert_state
from keel.mesh.monitoring.alert_state import MAX_OPEN, Alerts, Event
from keel.mesh.monitoring.warning_catalog import warn

NOW = datetime(2026, 1, 1, tzinfo=UTC)
HOLD, REMIND = timedelta(minutes=5), timedelta(days=1)
AT_ONCE = warn("etcd-failed", subject="renewal", detail="no answer")
SLOW = warn("member-down", subject="b", detail="no answer for 50 s")
HOOK, MAIL = "webhook 1", "mail root"
SECOND = timedelta(seconds=1)


def update(state, *warnings, at=NOW):
    return alert_state.update(state, warnings, at)


def send(state, channel, at=NOW):
    items = alert_state.due(state, channel, at)
    return alert_state.mark_sent(state, channel, items, at), [item.event for item in items]


def test_a_channel_is_told_once_and_reminded_each_day():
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


def test_a_clock_that_ran_ahead_for_a_while_keeps_no_alert_back():
    year = timedelta(days=365)
    ahead = NOW + year
    state, _ = send(update(Alerts(), AT_ONCE, at=ahead), HOOK, ahead)
    assert send(update(state, AT_ONCE, at=NOW), HOOK)[1] == [Event.REMINDER]
    slow = update(update(Alerts(), SLOW, at=ahead), SLOW, at=NOW)
    assert [item.event for item in alert_state.due(slow, HOOK, NOW)] == [Event.RAISED]


def test_it_goes_only_once_every_channel_that_was_told_knows():
    state, _ = send(update(Alerts(), AT_ONCE), HOOK)
    state, _ = send(state, MAIL)
    state, _ = send(update(state), HOOK)
    assert len(state.open) == 1
    assert alert_state.due(state, HOOK, NOW) == ()
    state, events = send(update(state), MAIL)
    assert (events, state.open) == ([Event.CLOSED], ())


def test_what_heals_within_five_minutes_is_told_to_nobody():
    state = update(Alerts(), SLOW)
    assert alert_state.due(state, HOOK, NOW + HOLD - SECOND) == ()
    assert update(state, at=NOW + HOLD - SECOND).open == ()
    assert [item.event for item in alert_state.due(state, HOOK, NOW + HOLD)] == [Event.RAISED]


def test_its_text_may_change_and_it_is_still_the_same():
    state, _ = send(update(Alerts(), SLOW), HOOK, NOW + HOLD)
    later = warn("member-down", subject="b", detail="no answer for 600 s")
    state = update(state, later, at=NOW + 2 * HOLD)
    assert (len(state.open), state.open[0].text, state.open[0].since) == (1, later.text, NOW)
    assert alert_state.due(state, HOOK, NOW + 2 * HOLD) == ()


def test_one_that_comes_back_before_its_end_was_told_is_raised_again():
    state, _ = send(update(Alerts(), AT_ONCE), HOOK)
    state = update(update(state), AT_ONCE, at=NOW + HOLD)
    assert state.open[0].since == NOW + HOLD
    assert [item.event for item in alert_state.due(state, HOOK, NOW + HOLD)] == [Event.RAISED]


def test_what_a_channel_did_not_take_stays_due_and_the_failure_keeps_its_beginning():
    state = alert_state.mark_failed(update(Alerts(), AT_ONCE), HOOK, "no answer", NOW)
    state = alert_state.mark_failed(state, HOOK, "it answered 500", NOW + HOLD)
    (failing,) = state.failing
    assert (failing.since, failing.text) == (NOW, "it answered 500")
    state, events = send(state, HOOK, NOW + HOLD)
    assert (events, state.failing) == ([Event.RAISED], ())


def test_what_is_not_due_yet_is_not_forgotten_for_another_that_was_told():
    state, events = send(update(Alerts(), AT_ONCE, SLOW), HOOK)
    assert events == [Event.RAISED]
    state = alert_state.keep_channels(state, [HOOK])
    assert [one.code for one in state.open] == ["etcd-failed", "member-down"]
    later = NOW + HOLD
    assert send(update(state, AT_ONCE, SLOW, at=later), HOOK, later)[1] == [Event.RAISED]


def test_a_channel_that_the_spec_names_no_more_holds_nothing_up():
    state, _ = send(update(Alerts(), AT_ONCE), HOOK)
    state = alert_state.mark_failed(update(state), HOOK, "no answer", NOW)
    state = alert_state.keep_channels(state, [MAIL])
    assert (state.open, state.failing) == ((), ())


def test_the_journal_is_always_a_channel():
    state, _ = send(update(Alerts(), AT_ONCE), alert_state.JOURNAL)
    assert alert_state.keep_channels(state, []) == state


def test_what_is_open_is_bounded():
    many = [warn("etcd-failed", subject=str(number)) for number in range(MAX_OPEN + 9)]
    assert len(update(Alerts(), *many).open) == MAX_OPEN
