"""Keeps the keys of this node's healthy instances in etcd, for programs such as CoreDNS.

Invariants:
* All keys of a member have one lease, whose ID follows from the member's key. So a restarted
  registrar finds its old keys, and the keys of a dead member expire.
* Each round compares the lease's keys with the wanted ones. So a key that was deleted, was written
  without the lease, or has expired comes back.
* A round in which nothing has changed writes nothing.
* Any voter serves, so the keys outlast a restart of this node's etcd.
"""

import json
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address

from keel.mesh.services import names
from keel.mesh.services.instances import Instance
from keel.ports import Host
from keel.ports.etcd import EtcdApi, KeyValue
from keel.results.errors import EtcdError
from keel.spec.model import Service
from keel.spec.service_values import MEMBER
from keel.values.types import NodeName, SigningKey

PREFIX = "/skydns"  # CoreDNS's default
LEASE_SECONDS = 20  # A shorter lease may expire when the leader loses power.
RENEW_SECONDS = 5.0
REQUEST_SECONDS = 4.0  # Three dead voters must not use up the lease.
DNS_SECONDS = 5  # the TTL of a DNS record; less than the wait before a program stops
MAX_OPERATIONS = 128  # etcd's default limit for a transaction

Keys = Mapping[bytes, bytes]


def keys_of(instances: Iterable[Instance], services: Mapping[NodeName, Service]) -> Keys:
    """`instances` are those of this node."""
    pairs = (
        pair
        for one in instances
        if one.is_healthy and one.service in services
        for pair in _pairs(one, services[one.service])
    )
    return {key.encode(): value.encode() for key, value in pairs}


def _pairs(instance: Instance, service: Service) -> Iterator[tuple[str, str]]:
    member = instance.member
    ipv4 = instance.ipv4 if instance.serves_ipv4 else None
    addresses: dict[str, IPv4Address | IPv6Address | None] = {
        names.name_of(instance.service): member.address if instance.serves_ipv6 else ipv4,
        names.ipv4_name_of(instance.service): ipv4,
    }
    for name, address in addresses.items():
        if address:
            key = "/".join((PREFIX, *reversed(name.split(".")), member.display))
            record = {"host": str(address), "port": service.port, "site": member.site}
            yield key, json.dumps(record | {"ttl": DNS_SECONDS})
    for key, value in service.keys.items():
        yield key.replace(MEMBER, member.display), value.replace(MEMBER, member.display)


class Registry:
    def __init__(self, host: Host, key: SigningKey) -> None:
        self._host = host
        self._lease = int(key[:15], 16) | 1 << 62
        self._voters: deque[IPv6Address] = deque()  # the last one that has served is first
        self._written: Keys | None = None

    def update(self, wanted: Keys, members: Sequence[IPv6Address]) -> None:
        """Renew the lease, and correct its keys. Raises EtcdError if none of the members serves."""
        if not wanted and self._written == {}:
            return
        if set(members) != set(self._voters):
            self._voters = deque(members)
        for left in reversed(range(len(members))):
            try:
                self._update_at(self._host.etcd_at(self._voters[0]), wanted)
            except EtcdError:
                self._written = None  # A write that has failed may still be committed.
                self._voters.rotate(-1)
                if not left:
                    raise
            else:
                self._written = wanted
                return

    def _update_at(self, etcd: EtcdApi, wanted: Keys) -> None:
        present = etcd.renew_lease(self._lease, timeout_seconds=REQUEST_SECONDS)
        if present is None and wanted:
            etcd.grant_lease(self._lease, LEASE_SECONDS)
        present, written = present or frozenset(), self._written or {}
        puts = [
            KeyValue(key=key, value=value, lease=self._lease)
            for key, value in wanted.items()
            if key not in present or written.get(key) != value
        ]
        deletes = sorted(present - wanted.keys())
        for start in range(0, len(deletes), MAX_OPERATIONS):
            etcd.write_keys((), deletes[start : start + MAX_OPERATIONS])
        for start in range(0, len(puts), MAX_OPERATIONS):
            etcd.write_keys(puts[start : start + MAX_OPERATIONS], ())
