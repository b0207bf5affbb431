"""Prints every secret of this member as a JSON object that maps a description to hex bytes."""

from __future__ import annotations

import json
import sys

from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

from keel.entrypoints.composition_root import compose
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.node import store


def main() -> None:
    host = compose(verbose=False, stderr=sys.stderr)
    node = store.require(host)
    found = {
        "signing key": node.identity.signing.seed.reveal(),
        "WireGuard key": node.identity.wireguard.private.reveal(),
    }
    for state in load_invites(host):
        keys = state.keys(node.mesh, node.prefix)
        found |= {
            f"invite {state.invite}: secret": state.secret,
            f"invite {state.invite}: preshared key": keys.preshared.reveal(),
            f"invite {state.invite}: temporary key": keys.pair.private.reveal(),
        }
    granted, leaves = files.load_intermediate(host), files.load_leaves(host)
    authority = State(host).authority
    pems = {}
    if authority is not None:
        pems["root key"] = authority.key
    if granted is not None:
        pems["intermediate's key"] = granted[1].key
    if leaves is not None:
        pems |= {"member leaf's key": leaves.member.key, "client leaf's key": leaves.client.key}
    for what, pem in pems.items():
        key = certs.load_key(pem)
        assert isinstance(key, EllipticCurvePrivateKey), what
        found[what] = key.private_numbers().private_value.to_bytes(32, "big")
    json.dump({what: raw.hex() for what, raw in found.items()}, sys.stdout)


main()
