"""Caches and a cheap signature, which make a seed several times faster.

They change keel's modules. So only `make simulate` and `make compare` install them, in processes
of their own. No test may import this module.
"""

import gc
import hashlib
import pkgutil
import sys
from functools import lru_cache
from importlib import import_module
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePath

import keel.cli
import keel.mesh
from keel.mesh.membership import dsse, key_pairs
from keel.mesh.node import spec_file, store
from tests.fakes import etcd as fake_etcd

PURE = {
    "keel.formats.codec": ("loads",),
    "keel.mesh.etcdpki.bundle": ("parse_bundle", "from_der"),
    "keel.mesh.etcdpki.certs": (
        "der",
        "fingerprint",
        "generation_of",
        "is_issued_by",
        "key_matches",
        "load_key",
        "parse_authority",
        "parse_pem_certificates",
        "pem",
        "verify_root_signature",
    ),
    "keel.mesh.membership.addressing": ("address_of", "prefix_of"),
    "keel.mesh.membership.dsse": ("decode", "reopen"),
    "keel.mesh.membership.key_pairs": ("passphrase_pair", "signing_pair", "wg_pair"),
    "keel.spec.unit_syntax": ("entries_shown", "variables_in"),
}
"""Functions whose arguments are immutable, and whose results nobody changes, by their module."""
STATE = ("var/lib/keel/mesh", "etc/keel")


def install():
    gc.set_threshold(50_000)
    _import_keel()
    for module, names in PURE.items():
        for name in names:
            _cache(getattr(import_module(module), name))
    # A real process has one node, and here all nodes share this cache.
    store._parse_usual_roster = lru_cache(maxsize=256)(store._parse_roster)
    _replace(store.load, _until_written(store.load))
    _replace(spec_file.load, _until_written(spec_file.load, also=_spec_text))
    IPv6Address.__str__ = lru_cache(maxsize=1000)(IPv6Address.__str__)
    IPv4Address.__str__ = lru_cache(maxsize=1000)(IPv4Address.__str__)
    PurePath.__truediv__ = lru_cache(maxsize=20_000, typed=True)(PurePath.__truediv__)
    _remember_envelopes()
    _replace(key_pairs.sign, lambda pair, message: _signature(pair.public, message))
    _replace(key_pairs.verify, lambda key, message, value: value == _signature(key, message))
    # A start that the guard refuses is repeated forever, and would use most of the time.
    fake_etcd.RESTART_SECONDS = 30.0


def _import_keel():
    """keel imports a module when a command needs it, which each seed's process would repeat."""
    for package in (keel.cli, keel.mesh):
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            import_module(module.name)


def _signature(key, message):
    """Like Ed25519, this fits one key and one message. No simulated node tries to forge it."""
    return hashlib.sha512(key.encode() + message).digest()


def _remember_envelopes():
    """The receiver of a message need not parse the envelope. It still parses the payload."""
    encode, decode, sent = dsse.encode, dsse.decode, {}

    def remembering(envelope):
        raw = encode(envelope)
        if len(sent) > 1000:
            sent.clear()
        if len(envelope.signatures) == 1:
            sent[raw] = envelope
        return raw

    def recalling(raw, *, max_bytes):
        is_known = raw in sent and len(raw) <= max_bytes
        return sent[raw] if is_known else decode(raw, max_bytes=max_bytes)

    _replace(encode, remembering)
    _replace(decode, recalling)


def _spec_text(host):
    return host.files.read(host.paths.spec)


def _cache(function):
    _replace(function, lru_cache(maxsize=20_000)(function))


def _replace(function, replacement):
    """Replace the function in every module of keel that has imported it."""
    for name, module in list(sys.modules.items()):
        if name.startswith("keel.") and vars(module).get(function.__name__) is function:
            setattr(module, function.__name__, replacement)


def _until_written(load, *, also=lambda host: None):
    """Cache what `load` reads from a node's state, until keel next writes to that state.

    `also` returns the content of files that others change.
    """
    known = {}

    def cached(host):
        disk = host.files._disk
        checked, extra, value = known.get(disk, (0, None, None))
        written = (step.path for step in disk.trace[checked:])
        if not checked or extra != also(host) or any(path.startswith(STATE) for path in written):
            known.pop(disk, None)
            value = load(host)
        known[disk] = (len(disk.trace), also(host), value)
        return value

    return cached
