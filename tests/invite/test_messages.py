"""The join's request and answer, with test vectors of their MACs."""

import pytest

from keel.mesh.channel.messages import message_hash
from keel.mesh.channel.refusals import UNPROVEN_ANSWER, Refusal
from keel.mesh.invite.messages import (
    ANSWER_KIND,
    Admitted,
    EtcdPart,
    JoinAnswer,
    frame_answer,
    open_answer,
    open_request,
    seal_answer,
)
from keel.mesh.invite.token import EtcdHint
from keel.mesh.membership import dsse
from keel.results.errors import PeerError, Refused
from keel.values import record_types
from tests.cases import cases
from tests.channelkit import INVITE, INVITER, KEYS, MESH, NOW, OTHER, nonce, request, sealed
from tests.raises import raises

REQUEST = sealed()
ADMITTED = Admitted(
    admission=b"admission",
    genesis=b"genesis",
    roster=(b"one", b"two"),
    etcd=EtcdPart(state=EtcdHint.FORMS, grant=b"grant", cluster_record=b"record"),
)
REFUSAL = Refusal(rule="join-name", text="no", remedy="choose another")
ANSWER_MAGIC = b"keel/1 join-answer\n"


def _seal(said=ADMITTED, sent=REQUEST, pair=INVITER):
    return seal_answer(said, sent, KEYS, pair, mesh=MESH, now=NOW)


def _answer(**changes):
    made = JoinAnswer(
        mesh=MESH, invite=INVITE, request=message_hash(REQUEST), time=NOW, admitted=ADMITTED
    )
    return record_types.replace(made, **changes)


def _open(raw, *, sent=REQUEST):
    return open_answer(raw, KEYS, inviter=INVITER.public, request=sent)


def _framed(envelope, *, key=KEYS.answer):
    return frame_answer(envelope, record_types.replace(KEYS, answer=key), REQUEST)


def _forged(body):
    return _framed(dsse.encode(dsse.seal(ANSWER_KIND, body, INVITER)))


@pytest.mark.parametrize("said", [ADMITTED, Admitted(admission=b"a", genesis=b"g", roster=())])
def test_an_answer_opens_as_it_was_sealed(said):
    assert _open(_seal(said)) == said


def test_an_authenticated_refusal_keeps_the_inviters_text():
    with raises(Refused, REFUSAL.rule) as caught:
        _open(_seal(REFUSAL))
    assert (caught.value.text, caught.value.remedy()) == (REFUSAL.text, REFUSAL.remedy)


def test_no_single_changed_byte_of_a_request_keeps_its_mac():
    for at in range(len(REQUEST)):
        changed = REQUEST[:at] + bytes((REQUEST[at] ^ 1,)) + REQUEST[at + 1 :]
        assert open_request(changed, KEYS) is None


OTHER_REQUEST = sealed(request(nonce=nonce("another")))
GOOD = _seal()


@cases(
    "raw, reason",
    {
        "nothing": (b"", "unproven"),
        "a plain refusal": (UNPROVEN_ANSWER, "unproven"),
        "another server": (b"<html>", "unproven"),
        "the request reflected": (REQUEST, "unproven"),
        "too large": (GOOD + b"x" * (1 << 20), "unproven"),
        "changed": (GOOD[:-1] + b" ", "answer-mac"),
        "under the request's key": (_framed(b"{}", key=KEYS.request), "answer-mac"),
        "an answer to another request": (_seal(sent=OTHER_REQUEST), "answer-mac"),
        "another signer": (_seal(pair=OTHER), "answer-signature"),
        "another kind": (_framed(open_request(REQUEST, KEYS).envelope), "answer-signature"),
        "no envelope": (_framed(b"{}"), "answer-form"),
        "another body": (_forged(REFUSAL), "answer-form"),
        "signed for another request": (_forged(_answer(request="0" * 64)), "answer-other"),
        "signed for another invite": (_forged(_answer(invite="0" * 32)), "answer-other"),
        "neither yes nor no": (_forged(_answer(admitted=None)), "answer-form"),
    },
)
def test_an_unauthenticated_answer_is_rejected_with_its_reason(raw, reason):
    with raises(PeerError, reason) as caught:
        _open(raw)
    assert "keel mesh join" in caught.value.remedy()


def test_a_request_has_at_most_eight_endpoints():
    with pytest.raises(ValueError, match="at most 8 endpoints"):
        request(endpoints=request().endpoints * 9)


def test_the_macs_match_the_test_vectors():
    assert REQUEST[52:84].hex() == (
        "829d3ff672b7595c5b67bb584fc3e078b1f788b0cc536525c0a482866a6e10c5"
    )
    assert GOOD[len(ANSWER_MAGIC) :][:32].hex() == (
        "93954593e51dd920304d2ff7136e3fe59f23050a0e1fb32f6fa9314b33e85930"
    )
