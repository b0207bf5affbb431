"""Key pairs: Ed25519 for signatures, and X25519 for WireGuard and for encryption.

keel verifies Ed25519 signatures only with libsodium. Libraries differ on non-canonical signatures
and on keys of small order, and all nodes must agree on which records are valid.
"""

import base64

import nacl.exceptions
import nacl.signing
from msgspec import Struct
from nacl import public, pwhash

from keel.results.errors import BadSignature, BadValue
from keel.values.types import Secret, SigningKey, WgKey, parse_hex

KEY_BYTES = 32
SALT_BYTES = pwhash.argon2id.SALTBYTES


class SigningPair(Struct, frozen=True, kw_only=True):
    public: SigningKey
    seed: Secret


class WgPair(Struct, frozen=True, kw_only=True):
    public: WgKey
    private: Secret


def signing_pair(seed: Secret) -> SigningPair:
    _check_length(seed)
    key = SigningKey(nacl.signing.SigningKey(seed.reveal()).verify_key.encode().hex())
    return SigningPair(public=key, seed=seed)


def wg_pair(private: Secret) -> WgPair:
    """Return the pair, with the private key clamped as by the kernel so that it matches `wg`."""
    _check_length(private)
    scalar = bytearray(private.reveal())
    scalar[0] &= 248
    scalar[31] = (scalar[31] & 127) | 64
    key = base64.b64encode(bytes(public.PrivateKey(bytes(scalar)).public_key))
    return WgPair(public=WgKey(key.decode()), private=Secret(bytes(scalar)))


def passphrase_pair(passphrase: Secret, salt: bytes) -> WgPair:
    seed = pwhash.argon2id.kdf(
        KEY_BYTES,
        passphrase.reveal(),
        salt,
        opslimit=pwhash.argon2id.OPSLIMIT_MODERATE,
        memlimit=64 << 20,  # 64 MiB, which even a small server can spare
    )
    return wg_pair(Secret(seed))


def seal(recipient: WgKey, data: bytes) -> bytes:
    return public.SealedBox(public.PublicKey(base64.b64decode(recipient))).encrypt(data)


def unseal(private: Secret, data: bytes) -> bytes:
    """Decrypt the data. Raise BadSignature if it is damaged or was encrypted for another key."""
    try:
        return public.SealedBox(public.PrivateKey(private.reveal())).decrypt(data)
    except (nacl.exceptions.CryptoError, ValueError, TypeError) as error:
        raise BadSignature("the data", "cannot be decrypted with this key") from error


def sign(pair: SigningPair, message: bytes) -> bytes:
    return nacl.signing.SigningKey(pair.seed.reveal()).sign(message).signature


def verify(public: SigningKey, message: bytes, signature: bytes) -> bool:
    """Return whether the signature is valid. A malformed key or signature gives False."""
    try:
        key = nacl.signing.VerifyKey(bytes.fromhex(parse_hex(public, size=KEY_BYTES)))
        key.verify(message, signature)
    except (ValueError, nacl.exceptions.BadSignatureError):
        return False
    return True


def _check_length(secret: Secret) -> None:
    if len(secret.reveal()) != KEY_BYTES:
        raise BadValue("", f"a key must have {KEY_BYTES} bytes")
