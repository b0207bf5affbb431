"""Encrypts files of any size to a public key, with libsodium.

A file consists of SEALED_MAGIC, a sealed box with the file's random key, a secretstream header, and
the pieces of the stream. The last piece is tagged as final. So decryption detects a file that was
truncated, reordered or changed.
"""

from collections.abc import Iterator
from typing import BinaryIO

import nacl.exceptions
from nacl import bindings

from keel.mesh.etcd.backup.copy_formats import SEALED_MAGIC
from keel.mesh.membership.key_pairs import seal, unseal
from keel.results.errors import BadSignature
from keel.values.types import Secret, WgKey

PIECE = 1 << 20
KEY_BYTES = bindings.crypto_secretstream_xchacha20poly1305_KEYBYTES
HEADER_BYTES = bindings.crypto_secretstream_xchacha20poly1305_HEADERBYTES
OVERHEAD_BYTES = bindings.crypto_secretstream_xchacha20poly1305_ABYTES
MESSAGE = bindings.crypto_secretstream_xchacha20poly1305_TAG_MESSAGE
FINAL = bindings.crypto_secretstream_xchacha20poly1305_TAG_FINAL
SEALED_BYTES = KEY_BYTES + bindings.crypto_box_SEALBYTES


def encrypt(source: BinaryIO, target: BinaryIO, recipient: WgKey) -> None:
    key = bindings.crypto_secretstream_xchacha20poly1305_keygen()
    state = bindings.crypto_secretstream_xchacha20poly1305_state()
    header = bindings.crypto_secretstream_xchacha20poly1305_init_push(state, key)
    target.write(SEALED_MAGIC + seal(recipient, key) + header)
    for piece, last in _pieces(source, PIECE):
        tag = FINAL if last else MESSAGE
        target.write(bindings.crypto_secretstream_xchacha20poly1305_push(state, piece, None, tag))


def decrypt(source: BinaryIO, target: BinaryIO, private: Secret) -> bool:
    """Decrypt a file. Returns False if the key does not fit, and raises BadSignature if the file is
    damaged. In both cases the caller must discard the target."""
    magic = source.read(len(SEALED_MAGIC))
    sealed = source.read(SEALED_BYTES)
    header = source.read(HEADER_BYTES)
    if magic != SEALED_MAGIC or len(header) != HEADER_BYTES:
        raise BadSignature("the header of the encrypted file", "is damaged")
    try:
        key = unseal(private, sealed)
    except BadSignature:
        return False
    state = bindings.crypto_secretstream_xchacha20poly1305_state()
    try:
        bindings.crypto_secretstream_xchacha20poly1305_init_pull(state, header, key)
        for piece, last in _pieces(source, PIECE + OVERHEAD_BYTES):
            data, tag = bindings.crypto_secretstream_xchacha20poly1305_pull(state, piece, None)
            if (tag == FINAL) is not last:
                raise BadSignature("the encrypted file", "is truncated or has trailing data")
            target.write(data)
    except (nacl.exceptions.CryptoError, ValueError, RuntimeError) as error:
        raise BadSignature("the encrypted file", "is damaged") from error
    return True


def _pieces(source: BinaryIO, size: int) -> Iterator[tuple[bytes, bool]]:
    """Yield each piece, and whether it is the last. An empty file has one empty piece."""
    piece = source.read(size)
    while following := source.read(size):
        yield piece, False
        piece = following
    yield piece, True
