"""Malformed fields of a join request, and an empty invite ID, are refused."""

from keel.formats import codec
from keel.mesh.invite.checks import authenticate, validate
from keel.mesh.invite.invite_state import find_invite
from keel.mesh.invite.messages import MAX_ENDPOINTS, REQUEST_KIND, frame_request
from keel.mesh.membership import dsse
from keel.results.errors import Refused
from tests.cases import cases
from tests.channelkit import JOINER, KEYS, MESH, NOW, invite, join_view, request
from tests.raises import raises


@cases(
    "changes",
    {
        "nonce": {"nonce": "zz"},
        "signing key": {"ed25519": "00"},
        "WireGuard key": {"wireguard": "AAAA"},
        "too many endpoints": {"endpoints": ["192.0.2.1:1"] * (MAX_ENDPOINTS + 1)},
    },
)
def test_a_malformed_field_is_refused(changes):
    body = codec.to_json(request()) | changes
    raw = frame_request(dsse.encode(dsse.seal(REQUEST_KIND, body, JOINER)), KEYS, request().nonce)
    invites = (invite(),)
    state, frame = authenticate(raw, source=KEYS.address, invites=invites, mesh=MESH)
    with raises(Refused, "join-form"):
        validate(state, frame, invites, mesh=MESH, view=join_view(), now=NOW)


def test_an_empty_id_names_no_invite_even_if_there_is_only_one():
    with raises(Refused, "invite-unknown"):
        find_invite((invite(),), "")
