"""Caches, which make a seed several times faster.

The caches change keel's modules. So only `python -m tests.simulation` installs them, in processes
of its own. No test may import this module.
"""

import gc
import sys
from functools import lru_cache
from importlib import import_module
from ipaddress import IPv6Address

from keel.mesh.node import spec_file, store
from tests.fakes import etcd as fake_etcd

PURE = {
    "keel.codec": ("loads",),
    "keel.mesh.etcdpki.bundle": ("parse_bundle", "from_der"),
    "keel.mesh.etcdpki.certs": (
        "der",
        "fingerprint",
        "is_issued_by",
        "key_matches",
        "load_key",
        "parse_authority",
        "parse_pem_certificates",
        "verify_root_signature",
    ),
    "keel.mesh.membership.addressing": ("address_of", "prefix_of"),
    "keel.mesh.membership.dsse": ("decode", "reopen"),
    "keel.mesh.membership.key_pairs": ("passphrase_pair", "signing_pair", "verify", "wg_pair"),
}
"""Functions whose arguments and results are immutable, by their module."""
STATE = ("var/lib/keel/mesh", "etc/keel")


def install():
    gc.set_threshold(50_000)
    for module, names in PURE.items():
        for name in names:
            _cache(getattr(import_module(module), name))
    # A real process has one node, and here all nodes share this cache.
    store._parse_usual_roster = lru_cache(maxsize=256)(store._parse_roster)
    _replace(store.load, _until_written(store.load))
    _replace(spec_file.load, _until_written(spec_file.load, also=_spec_text))
    IPv6Address.__str__ = lru_cache(maxsize=1000)(IPv6Address.__str__)
    # A start that the guard refuses is repeated forever, and would use most of the time.
    fake_etcd.RESTART_SECONDS = 30.0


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
