"""Brings up the temporary tunnel of the token in /root/token, without keel's commands.

Prints the inviter's key, endpoint and overlay address.
"""

import base64
import sys
from pathlib import Path

from keel.entrypoints.composition_root import compose
from keel.mesh.invite.token import derive, parse_token
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.node import spec_file

host = compose(verbose=False, stderr=sys.stderr)
wanted = spec_file.load(host).network.wireguard
token = parse_token(Path("/root/token").read_text())
prefix = prefix_of(token.mesh)
keys = derive(token.secret, mesh=token.mesh, invite=token.invite, prefix=prefix)
host.wireguard.raise_interface(
    wanted.interface, port=wanted.port, mtu=wanted.mtu, private=keys.pair.private
)
host.wireguard.set_address(wanted.interface, keys.address, prefix)
with open("/root/psk", "w") as file:
    file.write(base64.b64encode(keys.preshared.reveal()).decode())
print(token.wireguard, token.endpoints[0], token.address)
