"""Posts join requests with the token in /root/token and prints the replies as JSON.

Argument: a JSON list of [path, "good" or "wrong"], which chooses the key of the MAC.
"""

import http.client
import json
import sys
from datetime import UTC, datetime
from pathlib import Path

from msgspec import structs

from keel.mesh.invite.messages import JoinRequest, seal_request
from keel.mesh.invite.token import derive, parse_token
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.membership.key_pairs import signing_pair, wg_pair
from keel.values.types import Capability, Nonce, Secret, parse_name

token = parse_token(Path("/root/token").read_text())
keys = derive(token.secret, mesh=token.mesh, invite=token.invite, prefix=prefix_of(token.mesh))
signing = signing_pair(Secret(b"s" * 32))
request = JoinRequest(
    mesh=token.mesh,
    invite=token.invite,
    nonce=Nonce("00" * 16),
    ed25519=signing.public,
    wireguard=wg_pair(Secret(b"w" * 32)).public,
    name=parse_name("guest"),
    capability=Capability.NONE,
    time=datetime.now(UTC),
)
wrong = structs.replace(keys, request=Secret(bytes(32)))
bodies = {
    "good": seal_request(request, keys, signing),
    "wrong": seal_request(request, wrong, signing),
}
found = []
connection = http.client.HTTPConnection(str(token.address), 4780, timeout=30)
for path, body in json.loads(sys.argv[1]):
    for _ in range(5):
        try:
            connection.request("POST", path, bodies[body])
            answer = connection.getresponse()
            found.append((answer.status, answer.read().decode()))
            break
        except OSError:
            connection.close()
print(json.dumps(found))
