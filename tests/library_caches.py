"""Caches the pure library functions in which the tests would spend much of their time.

Simulated nodes are deterministic, so most tests use the same keys, messages and addresses. Each
result still comes from the real function, and all of keel's own code still runs. An exception is
not cached.
"""

from functools import lru_cache
from ipaddress import IPv6Address
from pathlib import PurePath

from cryptography.hazmat.primitives import serialization
from nacl import bindings, pwhash

PURE = (
    (pwhash.argon2id, "kdf"),
    (bindings, "crypto_scalarmult_base"),
    (bindings, "crypto_sign"),
    (bindings, "crypto_sign_open"),
    (bindings, "crypto_sign_seed_keypair"),
    (serialization, "load_pem_private_key"),
    (IPv6Address, "__str__"),
    (PurePath, "__truediv__"),
)
"""The arguments and the results of these functions are immutable."""


def install():
    for owner, name in PURE:
        setattr(owner, name, lru_cache(maxsize=4096, typed=True)(getattr(owner, name)))
