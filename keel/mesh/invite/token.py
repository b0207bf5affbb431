"""Encodes and parses an invite's token, and derives the keys of a join from the token's secret.

A token is `keel1.` followed by the base64url encoding of these fields. Sizes are in bytes, and
integers are big-endian.

    version (1), mesh ID (16), invite ID (16), secret (32)
    the inviter's Ed25519 key (32), WireGuard key (32) and overlay address (16)
    expiry in Unix seconds (8), etcd hint (1), flags (1)
    fingerprint of etcd's root (32), only if flag 1 is set
    number of endpoints (1), and for each its family (1), address (4 or 16) and port (2)
    length (1) and text of the signer's name
    checksum (4)

The checksum only detects a damaged copy. It does not protect against a deliberate change.
"""

import base64
import binascii
import hashlib
import hmac
import io
import re
import struct
import unicodedata
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from ipaddress import IPv6Address, IPv6Network, ip_address
from itertools import islice

from msgspec import Struct

from keel.mesh.membership.key_pairs import WgPair, wg_pair
from keel.results import rule_names
from keel.results.errors import Refused
from keel.values.types import (
    Endpoint,
    Fingerprint,
    InviteId,
    MeshId,
    NodeName,
    Secret,
    SigningKey,
    WgKey,
    parse_name,
)

PREFIX = "keel1."
VERSION = 1
MAX_ENDPOINTS = 4
MAX_TEXT = 4096  # far longer than any token, even with a space after each character
MAX_STARTS = 16  # at most this many occurrences of the prefix are tried in one text

_START = re.compile(r"[Kk]eel1\.")  # a phone may capitalize the first letter
_QUOTES = frozenset("\"'`<>()[]*")  # characters that mail, chat and shell quoting add
_HYPHENS = str.maketrans({**dict.fromkeys("\u2010\u2011\u2012\u2013\u2212", "-"), "\u2014": "--"})
_COPY = "copy the whole line that `keel mesh invite` printed, and try again"

_CHECK_BYTES = 4
_HEAD = struct.Struct(">B16s16s32s32s32s16sQBB")
_HAS_ROOT = 1


class EtcdHint(StrEnum):
    """The state of etcd as the inviter knows it. A token stores the position in this list."""

    NONE = "none"
    FORMS = "forms"
    RUNNING = "running"
    WAITING = "waiting"


class Token(Struct, frozen=True, kw_only=True):
    """Everything that a new node needs to join.

    The expiry and the state of etcd are not binding. The inviter decides both.
    """

    mesh: MeshId
    invite: InviteId
    secret: Secret
    inviter: SigningKey
    wireguard: WgKey
    address: IPv6Address
    expires: datetime
    endpoints: tuple[Endpoint, ...]
    etcd: EtcdHint = EtcdHint.NONE
    root: Fingerprint | None = None
    holder: NodeName | None = None


class InviteKeys(Struct, frozen=True, kw_only=True):
    """The keys of the two MACs, and the new node's temporary WireGuard key and address."""

    invite: InviteId
    request: Secret
    answer: Secret
    preshared: Secret
    pair: WgPair
    address: IPv6Address


def encode_token(token: Token) -> str:
    if len(token.endpoints) > MAX_ENDPOINTS:
        raise ValueError(f"a token may have at most {MAX_ENDPOINTS} endpoints")
    if token.expires.microsecond:
        raise ValueError("a token's expiry must be in whole seconds")
    fields = _HEAD.pack(
        VERSION,
        bytes.fromhex(token.mesh),
        bytes.fromhex(token.invite),
        token.secret.reveal(),
        bytes.fromhex(token.inviter),
        base64.b64decode(token.wireguard),
        token.address.packed,
        int(token.expires.timestamp()),
        list(EtcdHint).index(token.etcd),
        _HAS_ROOT if token.root else 0,
    )
    fields += bytes.fromhex(token.root or "") + bytes([len(token.endpoints)])
    for endpoint in token.endpoints:
        fields += bytes([endpoint.host.version]) + endpoint.host.packed + endpoint.port.to_bytes(2)
    signer = (token.holder or "").encode("ascii")
    fields += bytes([len(signer)]) + signer
    return PREFIX + base64.urlsafe_b64encode(fields + _checksum(fields)).decode().rstrip("=")


def parse_token(text: str) -> Token:
    """Parse a pasted token, or raise Refused.

    White space, quotes, invisible characters and typographic hyphens are accepted. So is text
    around the token, such as the rest of a mail or of the output of `keel mesh invite`.
    """
    text = text.translate(_HYPHENS)
    starts = [match.start() for match in islice(_START.finditer(text), MAX_STARTS)]
    tokens = {_token_at(text[start : start + MAX_TEXT]) for start in starts} - {""}
    if len(tokens) > 1:
        raise Refused("token-several", "the input contains more than one token", _COPY)
    if tokens:
        return _parse_alone(tokens.pop())
    return _parse_alone(PREFIX + text[starts[0] + len(PREFIX) :] if starts else text)


def _token_at(text: str) -> str:
    """Return the token at the start of the text, or "". The checksum shows where it ends."""
    body = ""
    for word in re.findall("[A-Za-z0-9_-]+", text[len(PREFIX) :]):
        body += word
        with suppress(binascii.Error):
            raw = _from_base64(body)
            if raw[-_CHECK_BYTES:] == _checksum(raw[:-_CHECK_BYTES]):
                return f"{PREFIX}{body}"
    return ""


def _from_base64(body: str) -> bytes:
    return base64.urlsafe_b64decode(body + "=" * (-len(body) % 4))


def _parse_alone(text: str) -> Token:
    """Parse a text that should contain only a token. Raise Refused with the specific cause."""
    compact = "".join(filter(_is_significant, text[: MAX_TEXT + 1]))
    if not compact:
        raise Refused(rule_names.TOKEN_EMPTY, "the input contains no token", _COPY)
    if not re.match(r"keel[0-9]+\.", compact):
        text = f'the input is not a token: a token starts with "{PREFIX}"'
        raise Refused(rule_names.TOKEN_PREFIX, text, _COPY)
    if not compact.startswith(PREFIX):
        raise _other_version()
    body = compact.removeprefix(PREFIX)
    if not re.fullmatch(r"[A-Za-z0-9_-]*", body):
        raise Refused("token-characters", "the token contains invalid characters", _COPY)
    try:
        raw = _from_base64(body)
    except binascii.Error as error:  # the length is impossible for base64
        raise _damaged() from error
    fields = raw[:-_CHECK_BYTES]
    check = raw[-_CHECK_BYTES:]
    if len(text) > MAX_TEXT or not fields or check != _checksum(fields):
        raise _damaged()
    if fields[0] != VERSION:
        raise _other_version()
    try:
        token = _unpack(fields)
        canonical = encode_token(token)
    except (ValueError, LookupError, OverflowError, struct.error) as error:
        remedy = "run `keel mesh invite` on a member to create a new token"
        raise Refused("token-fields", "the token contains invalid values", remedy) from error
    if canonical != compact:  # a truncated field, trailing bytes or unknown flags
        raise _damaged()
    return token


def _is_significant(char: str) -> bool:
    if char.isascii():
        return "!" <= char <= "~" and char not in _QUOTES
    return unicodedata.category(char)[0] in "LN"


def derive(secret: Secret, *, mesh: MeshId, invite: InviteId, prefix: IPv6Network) -> InviteKeys:
    """Derive the keys with HKDF-SHA256, using the mesh ID as the salt.

    HKDF is written out here so that a sync does not have to import `cryptography`.
    """
    extracted = hmac.digest(bytes.fromhex(mesh), secret.reveal(), "sha256")

    def expand(label: bytes) -> Secret:
        info = b"keel/1 " + label + b"\x00" + bytes.fromhex(invite)
        return Secret(hmac.digest(extracted, info + b"\x01", "sha256"))

    invite_range = prefix.network_address.packed[:8] + b"\xff\xff"
    return InviteKeys(
        invite=invite,
        request=expand(b"req"),
        answer=expand(b"ans"),
        preshared=expand(b"psk"),
        pair=wg_pair(expand(b"x25519")),
        address=IPv6Address(invite_range + expand(b"addr").reveal()[:6]),
    )


def _checksum(fields: bytes) -> bytes:
    return hashlib.sha256(PREFIX.encode() + fields).digest()[:_CHECK_BYTES]


def _other_version() -> Refused:
    return Refused(
        "token-version",
        "the token was created by another version of keel",
        "install the same version of keel on both nodes, then run `keel mesh invite` again",
    )


def _damaged() -> Refused:
    return Refused(rule_names.TOKEN_DAMAGED, "the token is incomplete or damaged", _COPY)


def _unpack(fields: bytes) -> Token:
    """Read the fields leniently. The caller checks the result by encoding it again."""
    rest = io.BytesIO(fields)
    _, mesh, invite, secret, inviter, wireguard, address, expires, hint, flags = _HEAD.unpack(
        rest.read(_HEAD.size)
    )
    root = Fingerprint(rest.read(32).hex()) if flags else None
    endpoints = tuple(_unpack_endpoint(rest) for _ in range(rest.read(1)[0]))
    signer = rest.read(rest.read(1)[0]).decode("ascii")
    return Token(
        mesh=MeshId(mesh.hex()),
        invite=InviteId(invite.hex()),
        secret=Secret(secret),
        inviter=SigningKey(inviter.hex()),
        wireguard=WgKey(base64.b64encode(wireguard).decode()),
        address=IPv6Address(address),
        expires=datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=expires),
        endpoints=endpoints,
        etcd=list(EtcdHint)[hint],
        root=root,
        holder=parse_name(signer) if signer else None,
    )


def _unpack_endpoint(rest: io.BytesIO) -> Endpoint:
    host = ip_address(rest.read({4: 4, 6: 16}[rest.read(1)[0]]))
    port = int.from_bytes(rest.read(2), "big")
    if port == 0:
        raise ValueError("an endpoint has no port")
    return Endpoint(host=host, port=port)
