"""An answer that both grants and refuses counts as a refusal."""

from keel.mesh.channel import messages
from keel.mesh.channel.refusals import Refusal
from keel.mesh.invite.messages import ANSWER_KIND, Admitted, JoinAnswer, frame_answer, open_answer
from keel.mesh.membership import dsse
from keel.results.errors import PeerError, Refused
from tests.channelkit import INVITE, KEYS, ME, MESH, NOW, PEER, Greeting, sealed, sealed_message
from tests.raises import raises

REFUSAL = Refusal(rule="not-now", text="not now", remedy="try again")


def test_a_reply_with_a_body_and_a_refusal_is_a_refusal():
    request = sealed_message()
    reply = messages.Reply(
        mesh=MESH,
        sender=ME.public,
        receiver=PEER.public,
        kind="hello",
        time=NOW,
        request=messages.message_hash(request),
        body={"word": "yes"},
        refusal=REFUSAL,
    )
    raw = dsse.encode(dsse.seal(messages.REPLY_KIND, reply, ME))
    with raises(PeerError, "not-now"):
        messages.open_reply(raw, Greeting, request=request, member="alpha")


def test_a_join_answer_with_an_admission_and_a_refusal_is_a_refusal():
    request = sealed()
    answer = JoinAnswer(
        mesh=MESH,
        invite=INVITE,
        request=messages.message_hash(request),
        time=NOW,
        admitted=Admitted(admission=b"admission", genesis=b"genesis", roster=()),
        refusal=REFUSAL,
    )
    raw = frame_answer(dsse.encode(dsse.seal(ANSWER_KIND, answer, ME)), KEYS, request)
    with raises(Refused, "not-now"):
        open_answer(raw, KEYS, inviter=ME.public, request=request)
