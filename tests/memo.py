"""Remembers the results of pure functions for the whole run.

Simulated nodes parse, sign and verify the same few things in every pass, which was a third of the
flow tests' time. Each function still runs for every new input, and an error is never remembered.
"""

import functools
import importlib
from pathlib import PosixPath

PURE = {
    "nacl.bindings": (
        *("crypto_scalarmult_base", "crypto_pwhash_alg"),
        *("crypto_sign_seed_keypair", "crypto_sign", "crypto_sign_open"),
    ),
    "keel.codec": ("loads",),
    "keel.mesh.membership.dsse": ("decode",),
    "keel.mesh.membership.addressing": ("prefix_of", "address_of"),
    "keel.mesh.etcdpki.certs": (
        *("parse_pem_certificates", "pem", "fingerprint", "generation_of"),
        *("is_issued_by", "verify_root_signature"),
    ),
}
"""Lowest first: a module that imports a function by name must find it wrapped."""


def install():
    for name, functions in PURE.items():
        module = importlib.import_module(name)
        for function in functions:
            remember = functools.lru_cache(maxsize=1024, typed=True)
            setattr(module, function, remember(getattr(module, function)))
    _remember_keys(importlib.import_module("keel.mesh.etcdpki.certs"))
    _remember_path_joins()


def _remember_keys(certs):
    """By the key's bytes: secrets of one length have the same hash."""

    def by_bytes(function):
        cached = functools.lru_cache(1024)(lambda raw, *more: function(certs.Secret(raw), *more))
        return lambda key, *more: cached(key.reveal(), *more)

    certs.load_key, certs.key_matches = by_bytes(certs.load_key), by_bytes(certs.key_matches)


def _remember_path_joins():
    """pathlib parses each new path again."""
    join, by_text = PosixPath.__truediv__, functools.lru_cache(maxsize=4096)(PosixPath)
    PosixPath.__truediv__ = lambda path, name: (
        by_text(str(path), name) if type(name) is str else join(path, name)
    )
