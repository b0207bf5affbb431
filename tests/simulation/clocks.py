"""Wrong clocks, and what they do to etcd's TLS.

A handshake fails if one side's certificate is not valid by the other side's clock. A connection
that exists is not checked again. netns/etcd/test_faults.py shows both with real etcd.
"""

import functools
from datetime import timedelta

from keel.entrypoints.composition_root import newest_client_files
from keel.mesh.etcdpki import parse_credential
from keel.values.types import Secret

UNITS = {"m": timedelta(minutes=1), "d": timedelta(days=1), "y": timedelta(days=365)}


class Clocks:
    def __init__(self, site):
        self._site = site
        self._has_been_wrong = False
        self._connections = set()

    def set(self, machine, error):
        """`error` is 0, or a number with a unit, such as -3d."""
        etcd = self._site.world.etcd
        if not self._has_been_wrong:
            self._has_been_wrong = True
            running = etcd.processes.values()
            self._connections = {frozenset((one, other)) for one in running for other in running}
            etcd.reaches = functools.partial(self._reaches, etcd.reaches)
        wrong_by = timedelta() if error == "0" else int(error[:-1]) * UNITS[error[-1]]
        self._site.nodes[machine].clock.wrong_by = wrong_by

    def wrong(self):
        return [machine for machine, node in self._site.nodes.items() if node.clock.wrong_by]

    def allows_handshake(self, one, other):
        """A node's member certificate stands for its other leaves, which are issued with it."""
        return not self._has_been_wrong or (_accepts(one, other) and _accepts(other, one))

    def allows_request(self, caller, server):
        """keel shows its newest certificate, even if its own etcd has an older one."""
        if not self._has_been_wrong:
            return True
        newest = newest_client_files(caller.host).member
        return _accepts(caller, server) and _is_valid(newest, server)

    def _reaches(self, reaches, one, other):
        pair = frozenset((one, other))
        is_known = one is other or pair in self._connections
        if reaches(one, other) and (is_known or self.allows_handshake(one.node, other.node)):
            self._connections.add(pair)
            return True
        self._connections.discard(pair)
        return False


def _accepts(judge, node):
    return _is_valid(node.paths.etcd_config / "member.pem", judge)


def _is_valid(file, judge):
    if not file.exists():
        return True
    start, end = _validity(file.read_bytes())
    return start <= judge.clock.now() <= end


@functools.cache
def _validity(raw):
    credential = parse_credential(Secret(raw))
    chain = (credential.leaf, *credential.chain)
    return max(c.not_valid_before_utc for c in chain), min(c.not_valid_after_utc for c in chain)
