"""The checks of a message, their order, and the checks of a reply."""

from datetime import timedelta

import pytest

from keel.mesh.channel.messages import (
    MESSAGE_KIND,
    REPLY_KIND,
    Reply,
    answer,
    authenticate,
    message_hash,
    open_reply,
    parse_body,
)
from keel.mesh.channel.refusals import Refusal, plain, refusal_of
from keel.mesh.membership import dsse
from keel.results.errors import PeerError, Refused
from keel.values import record_types
from keel.values.types import MeshId, SigningKey
from tests.cases import cases
from tests.channelkit import ME, MESH, NOW, OTHER, PEER, SERVES, Greeting, message, sealed_message
from tests.raises import raises


def _authenticate(raw, sender=PEER.public):
    return authenticate(raw, mesh=MESH, sender=sender, me=ME.public)


def _check(raw, sender=PEER.public):
    """The message and its body."""
    received = _authenticate(raw, sender)
    return received, parse_body(received, serves=SERVES, now=NOW)


def _refused(raw, **given):
    with pytest.raises(Refused) as caught:
        _check(raw, **given)
    return caught.value


def test_a_good_message_passes_with_its_body():
    assert _check(sealed_message()) == (message(), Greeting(word="hi"))


def _seal(kind, body, *pairs):
    return dsse.encode(dsse.seal(kind, body, *pairs))


def _with_body(**changes):
    return sealed_message(body={"word": "hi", **changes})


@cases(
    "raw, rule",
    {
        "size": (b"x" * ((256 << 10) + 1), "channel-size"),
        "just fits": (b"x" * (256 << 10), "channel-form"),
        "nothing": (b"", "channel-form"),
        "two signatures": (_seal(MESSAGE_KIND, message(), PEER, OTHER), "channel-form"),
        "no message": (_seal(MESSAGE_KIND, Greeting(word="x"), PEER), "channel-form"),
        "mesh": (sealed_message(mesh=MeshId("ff" * 16)), "channel-mesh"),
        "from another's address": (sealed_message(OTHER), "channel-sender"),
        "receiver": (sealed_message(receiver=OTHER.public), "channel-receiver"),
        "signed by another": (sealed_message(OTHER, sender=PEER.public), "channel-signature"),
        "signed as another type": (_seal(REPLY_KIND, message(), PEER), "channel-signature"),
    },
)
def test_each_unauthenticated_message_has_its_reason(raw, rule):
    with raises(Refused, rule):
        _authenticate(raw)


@cases(
    "raw, rule",
    {
        "old": (sealed_message(time=NOW - timedelta(seconds=301)), "channel-stale"),
        "ahead": (sealed_message(time=NOW + timedelta(seconds=301)), "channel-stale"),
        "kind": (sealed_message(kind="revoke"), "channel-kind"),
        "unknown field": (_with_body(new=1), "channel-body"),
        "wrong type": (_with_body(number="1"), "channel-body"),
        "missing field": (sealed_message(body={}), "channel-body"),
    },
)
def test_a_refusal_is_signed_once_the_sender_is_authenticated(raw, rule):
    refused = _refused(raw)
    sender = _authenticate(raw)
    told = answer(sender, raw, refusal_of(refused), pair=ME, now=NOW)
    with pytest.raises(PeerError) as caught:
        open_reply(told, Greeting, request=raw, member="alpha")
    assert (caught.value.reason, caught.value.text) == (rule, refused.text)
    assert caught.value.remedy()


@pytest.mark.parametrize("seconds", [-300, 300])
def test_a_message_is_fresh_for_five_minutes_either_way(seconds):
    assert _check(sealed_message(time=NOW + timedelta(seconds=seconds)))


def test_the_refusal_of_a_stale_message_shows_both_clocks():
    refused = _refused(sealed_message(time=NOW.replace(year=1970)))
    for clock in ("2026-05-04T12:00:00Z", "1970-05-04T12:00:00Z"):
        assert clock in refused.text


def test_a_roster_message_is_accepted_with_any_time():
    assert _check(sealed_message(kind="roster", time=NOW.replace(year=1970)))


def test_the_most_basic_of_several_defects_is_reported():
    faults = {
        "mesh": ("ff" * 16, "channel-mesh"),
        "sender": (OTHER.public, "channel-sender"),
        "receiver": (OTHER.public, "channel-receiver"),
        "key": (OTHER, "channel-signature"),
        "time": (NOW.replace(year=1970), "channel-stale"),
        "kind": ("revoke", "channel-kind"),
        "body": ({}, "channel-body"),
    }
    wrong = {name: value for name, (value, _) in faults.items()}
    assert _refused(sealed_message(**wrong), sender=None).rule == "channel-source"
    for name, (_, rule) in faults.items():
        assert _refused(sealed_message(**{"sender": PEER.public} | wrong)).rule == rule
        del wrong[name]


# the sender's side

ASKED = sealed_message()
ANSWER = answer(
    message(), ASKED, Greeting(word="yes", number=7), pair=ME, now=NOW + timedelta(seconds=3)
)


def _reply(**changes):
    made = Reply(
        mesh=MESH,
        sender=ME.public,
        receiver=PEER.public,
        kind="hello",
        time=NOW,
        request=message_hash(ASKED),
        body={"word": "yes"},
    )
    return record_types.replace(made, **changes)


def test_an_answer_opens_with_its_body_and_the_members_clock():
    found = open_reply(ANSWER, Greeting, request=ASKED, member="alpha")
    assert found.body == Greeting(word="yes", number=7)
    assert found.time == NOW + timedelta(seconds=3)


def test_a_refusal_by_a_handler_is_signed():
    refusal = Refusal(rule="grant-window", text="a change waits", remedy="confirm it")
    raw = answer(message(), ASKED, refusal, pair=ME, now=NOW)
    with pytest.raises(PeerError) as caught:
        open_reply(raw, Greeting, request=ASKED, member="alpha")
    assert (caught.value.member, caught.value.reason) == ("alpha", "grant-window")
    assert caught.value.remedy() == "confirm it"


@cases(
    "raw, reason",
    {
        "nothing": (b"", "reply-form"),
        "another server": (b"<html>", "reply-form"),
        "a plain no": (plain("channel-source", "who are you"), "channel-source"),
        "the message reflected": (ASKED, "reply-signature"),
        "another signer": (dsse.encode(dsse.seal(REPLY_KIND, _reply(), OTHER)), "reply-signature"),
        "no reply": (dsse.encode(dsse.seal(REPLY_KIND, Greeting(word="x"), ME)), "reply-form"),
        "mesh": (
            dsse.encode(dsse.seal(REPLY_KIND, _reply(mesh=MeshId("ff" * 16)), ME)),
            "reply-other",
        ),
        "sender": (
            dsse.encode(dsse.seal(REPLY_KIND, _reply(sender=SigningKey("00" * 32)), ME)),
            "reply-other",
        ),
        "receiver": (
            dsse.encode(dsse.seal(REPLY_KIND, _reply(receiver=ME.public), ME)),
            "reply-other",
        ),
        "kind": (dsse.encode(dsse.seal(REPLY_KIND, _reply(kind="roster"), ME)), "reply-other"),
        "to another message": (
            dsse.encode(dsse.seal(REPLY_KIND, _reply(request="00" * 32), ME)),
            "reply-other",
        ),
        "body": (dsse.encode(dsse.seal(REPLY_KIND, _reply(body={"new": 1}), ME)), "reply-body"),
        "no body": (dsse.encode(dsse.seal(REPLY_KIND, _reply(body=None), ME)), "reply-body"),
    },
)
def test_an_invalid_answer_is_rejected_with_its_reason(raw, reason):
    with pytest.raises(PeerError) as caught:
        open_reply(raw, Greeting, request=ASKED, member="alpha")
    assert (caught.value.member, caught.value.reason) == ("alpha", reason)


def test_a_message_and_its_answer_match_the_test_vectors():
    assert (message_hash(ASKED), message_hash(ANSWER)) == (
        "f65f5729ab410c75f4444c1aa382530e11dbe45b8f1003ff6b68f25f7dfc4919",
        "53842e8cbc62f0c242a72eabc142a58a11a3b0dcea4f283c95ecf2199665b828",
    )
