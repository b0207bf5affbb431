"""The checks of /v1/join: one test per reason, each failing that check alone, and their order."""

from datetime import timedelta

import pytest

from keel.formats import codec
from keel.mesh.invite.checks import authenticate, validate
from keel.mesh.invite.messages import MAX_REQUEST_BYTES, REQUEST_KIND, frame_request
from keel.mesh.membership import dsse
from keel.results.errors import Refused
from keel.values import record_types
from keel.values.types import Endpoint, MeshId, NodeName
from tests.cases import cases
from tests.channelkit import (
    JOINER,
    KEYS,
    MESH,
    MY_ADDRESS,
    NOW,
    OTHER,
    PREFIX,
    Greeting,
    claimed,
    invite,
    join_view,
    nonce,
    request,
    sealed,
    wg,
)

SOON = NOW + timedelta(minutes=2)
UNUSED = invite()
LATE = UNUSED.expires


def _authenticate(raw, *states, source=KEYS.address):
    return authenticate(raw, source=source, invites=states or (UNUSED,), mesh=MESH)


def _validate(raw, *states, now=SOON, **view):
    state, frame = _authenticate(raw, *states)
    assert frame.keys == KEYS
    return validate(state, frame, states or (UNUSED,), mesh=MESH, view=join_view(**view), now=now)


def _denied(raw, *states, **given):
    with pytest.raises(Refused) as caught:
        _validate(raw, *states, **given)
    return caught.value


def _framed_bytes(envelope):
    return frame_request(envelope, KEYS, nonce("request"))


def _framed(body, *pairs):
    """A frame with a good MAC and good signatures around any body."""
    return _framed_bytes(dsse.encode(dsse.seal(REQUEST_KIND, body, *(pairs or (JOINER,)))))


def _with_signature(**changes):
    envelope = dsse.seal(REQUEST_KIND, request(), JOINER)
    changed = record_types.replace(envelope.signatures[0], **changes)
    return _framed_bytes(dsse.encode(record_types.replace(envelope, signatures=(changed,))))


def test_a_good_request_for_an_unused_invite_is_a_new_claim():
    assert _validate(sealed()) == request()


def test_the_same_key_gets_the_same_claim_again_until_expiry():
    state = claimed()
    again = request(nonce=nonce("again"), name=NodeName("renamed"), wireguard=wg("new").public)
    assert _validate(sealed(again), state) == again
    late = record_types.replace(again, time=LATE)
    assert _denied(sealed(late), state, now=LATE).rule == "join-expired"


@pytest.mark.parametrize("state", [UNUSED, claimed()], ids=["unused", "claimed by itself"])
def test_an_expiry_that_the_joiners_clock_contradicts_is_reported_as_a_clock_difference(state):
    refused = _denied(sealed(), state, now=LATE)
    assert refused.rule == "join-clock"
    assert refused.remedy().endswith("This attempt has not used up the token")


@cases(
    "raw",
    {
        "its clock says so, too": sealed(request(time=LATE)),
        "its clock is further": sealed(request(time=LATE + timedelta(days=1))),
        "what it asks is no request": sealed(request(mesh=MeshId("0" * 32))),
    },
)
def test_any_other_request_for_an_expired_invite_is_refused_as_expired(raw):
    assert _denied(raw, now=LATE).rule == "join-expired"


def test_a_member_may_rejoin_with_its_own_key_name_and_wireguard_key():
    assert _validate(
        sealed(),
        name="delta",
        key=JOINER.public,
        wireguard="delta",
    )


@cases(
    "raw, source",
    {
        "too large": (_framed_bytes(bytes(MAX_REQUEST_BYTES)), KEYS.address),
        "without an envelope": (_framed_bytes(b""), KEYS.address),
        "from a member's address": (sealed(), MY_ADDRESS),
        "no frame": (b"{}", KEYS.address),
        "from another invite's address": (sealed(), invite(1).address),
        "under another key": (
            sealed(keys=record_types.replace(KEYS, request=KEYS.answer)),
            KEYS.address,
        ),
    },
)
def test_a_request_without_a_valid_mac_is_not_authenticated(raw, source):
    assert _authenticate(raw, UNUSED, invite(1), source=source) is None


@cases(
    "raw, given, rule",
    {
        "no envelope": (_framed_bytes(b"{}"), {}, "join-possession"),
        "two signers": (_framed(request(), JOINER, OTHER), {}, "join-possession"),
        "a signature that is none": (_with_signature(sig=bytes(64)), {}, "join-possession"),
        "signed by a root": (_with_signature(keyid="root:" + JOINER.public), {}, "join-possession"),
        "a body that is no object": (_framed("text"), {}, "join-form"),
        "another body": (_framed(Greeting(word="x")), {}, "join-form"),
        "another signer": (_framed(request(), OTHER), {}, "join-form"),
        "another nonce within": (_framed(request(nonce=nonce("within"))), {}, "join-form"),
        "another invite within": (_framed(request(invite=invite(1).invite)), {}, "join-form"),
        "for another mesh": (sealed(request(mesh=MeshId("ff" * 16))), {}, "join-mesh"),
        "a later version": (sealed(request(version=2)), {}, "join-version"),
        "unknown field": (_framed(codec.to_json(request()) | {"new": 1}), {}, "join-form"),
        "no name": (sealed(request(name=NodeName("No"))), {}, "join-form"),
        "a live name": (sealed(request(name=NodeName("alpha"))), {}, "join-name"),
        "a removed key": (sealed(), {"removed": frozenset({JOINER.public})}, "join-key-removed"),
        "a live WireGuard key": (
            sealed(request(wireguard=wg("inviter").public)),
            {},
            "join-wireguard-key",
        ),
        "the invite's own WireGuard key": (
            sealed(request(wireguard=KEYS.pair.public)),
            {},
            "join-wireguard-key",
        ),
        "an endpoint inside the mesh": (
            sealed(request(endpoints=(Endpoint(host=PREFIX[9], port=1),))),
            {},
            "join-endpoint",
        ),
        "clock behind": (sealed(request(time=SOON - timedelta(seconds=301))), {}, "join-clock"),
        "clock ahead": (sealed(request(time=SOON + timedelta(seconds=301))), {}, "join-clock"),
    },
)
def test_each_refusal_of_an_authenticated_request_has_its_rule(raw, given, rule):
    assert _denied(raw, **given).rule == rule


def test_a_claimed_invite_is_reported_before_a_clock_difference():
    early = sealed(request(time=NOW - timedelta(days=1)))
    claim = claimed(key=OTHER, name="echo")
    assert _denied(early, claim).rule == "join-claimed"


@cases(
    "changes, rule",
    {
        "name": ({"name": NodeName("echo"), "wireguard": wg("f").public}, "join-name"),
        "WireGuard key": (
            {"name": NodeName("fox"), "wireguard": wg("echo").public},
            "join-wireguard-key",
        ),
    },
)
def test_the_name_and_key_of_an_open_claim_cannot_be_claimed_again(changes, rule):
    held = claimed(1, OTHER, name="echo")
    assert _denied(sealed(request(**changes)), UNUSED, held).rule == rule
    assert _validate(sealed(request(**changes)), UNUSED, invite(1))


def test_a_clock_difference_of_300_seconds_is_accepted():
    edge = request(time=SOON - timedelta(seconds=300))
    assert _validate(sealed(edge)) == edge


def test_the_most_basic_of_several_defects_is_reported():
    faults = {
        "mesh": ("ff" * 16, "join-mesh"),
        "version": (2, "join-version"),
        "key": (OTHER, "join-key-removed"),
        "name": ("alpha", "join-name"),
        "wireguard": (wg("inviter").public, "join-wireguard-key"),
        "endpoints": ((Endpoint(host=PREFIX[9], port=1),), "join-endpoint"),
        "time": (NOW.replace(year=1970), "join-clock"),
    }
    wrong = {name: value for name, (value, _) in faults.items()}
    for name, (_, rule) in faults.items():
        raw = sealed(request(**wrong), wrong.get("key", JOINER))
        assert _denied(raw, removed={OTHER.public}).rule == rule
        del wrong[name]
