"""The registrar: checks this node's instances, and keeps the services' names and keys.

It runs on every member for as long as any member declares a service. One thread calls `step`.
`write_names` and `write_keys` have a thread each, and only read the newest `Picture`. So neither a
slow disk nor a lost quorum delays a report.

Invariants:
* A restart of the registrar changes no name, because it begins with what it last knew.
* A machine that may be a copy sends no report and writes no key (keel.mesh.node.own_machine).
"""

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address

from msgspec import Struct

from keel.formats import codec
from keel.mesh.membership import ipv4_addresses
from keel.mesh.node import hosts_file, own_machine, spec_file, store
from keel.mesh.node.store import Node
from keel.mesh.services import instances, names, registry, reports
from keel.mesh.services.instances import Instance, Seen
from keel.mesh.services.own_instances import OwnInstances, Spawn
from keel.mesh.services.reports import MAX_REPORT_BYTES, PASSING, Exchange, Listing, Report
from keel.ports import Deadline, Host
from keel.ports.services import ServiceSockets
from keel.results.errors import BadValue, DiskTrouble, EtcdError, LockHeld, StateCorrupt
from keel.spec.model import Spec, Switch
from keel.values.types import LOCALHOST, NodeName, SigningKey

STEP_SECONDS = 0.2
LOOK_SECONDS = 1.0  # how often the registrar looks for new records
RELOAD_SECONDS = 15.0  # for the changes that bring no record, such as a blocked member


class Setting(Struct, frozen=True, kw_only=True):
    """What the registrar takes from this node's state and spec."""

    node: Node
    spec: Spec
    addresses: tuple[IPv6Address | IPv4Address, ...]
    partners: Mapping[SigningKey, IPv6Address]
    etcd_members: tuple[IPv6Address, ...]


class Picture(Struct, frozen=True, kw_only=True):
    setting: Setting
    listings: Mapping[SigningKey, Listing]  # with that of this node
    services: Mapping[str, list[Instance]]


def _load_setting(host: Host) -> Setting:
    node, spec = store.require(host), spec_file.load(host)
    ipv4 = ipv4_addresses.announced(node.mesh, node.view, node.key).get(node.key)
    acts = not (node.is_removed or own_machine.doubt(host, node))
    others = store.others(node) if acts else ()
    etcd_members = [member.address for member in others if member.capable]
    if acts and node.me and node.me.capable:
        etcd_members.insert(0, LOCALHOST)
    declares = bool(node.me and node.me.facts.services)
    return Setting(
        node=node,
        spec=spec,
        addresses=(node.address, ipv4) if ipv4 else (node.address,),
        partners={
            member.key: member.address
            for member in others
            if member.facts.has_registrar and (declares or member.facts.services)
        },
        etcd_members=tuple(etcd_members) if host.files.exists(host.paths.etcd_trust) else (),
    )


class Registrar:
    def __init__(self, host: Host, sockets: ServiceSockets, spawn: Spawn) -> None:
        self._host = host
        self._sockets = sockets
        self._records = host.files.names(host.paths.roster)
        setting = _load_setting(host)
        self._next_look = self._next_reload = Deadline.after(host.clock, 0.0)
        self._seen = store.load_optional(host, Seen, host.paths.services_seen) or Seen()
        last = dict(self._seen.listings)
        self._own = OwnInstances(host, sockets, spawn, last.pop(setting.node.key, {}))
        self._exchange = Exchange(last, host.clock.monotonic())
        self._registry = registry.Registry(host, setting.node.key)
        self._lease_end = Deadline.after(host.clock, registry.LEASE_SECONDS)
        self._names_problem: str | None = None
        self._registry_problem: str | None = None
        self._applied: Mapping[SigningKey, int] = {}
        self.picture = Picture(setting=setting, listings={}, services={})
        self.named: Picture | None = None  # the picture that the hosts file has
        self.registered: Picture | None = None  # the picture of the last round with etcd

    @property
    def is_needed(self) -> bool:
        """False once the last service's names and keys are gone."""
        return bool(self.picture.services) or not self.named is self.registered is self.picture

    def step(self, wait_seconds: float = STEP_SECONDS) -> None:
        """Wait for reports, but not for long. Then update `picture`, and send what is due."""
        setting, exchange = self._current_setting(), self._exchange
        self._receive(setting, wait_seconds)
        now = self._host.clock.monotonic()
        exchange.forget_silent(setting.partners, now)
        declared = {} if setting.node.is_removed else setting.spec.services
        own = self._own.update(declared, setting.addresses)
        listings = exchange.listings() | {setting.node.key: own}
        if setting is not self.picture.setting or listings != self.picture.listings:
            services = instances.by_service(setting.node, listings)
            self.picture = Picture(setting=setting, listings=listings, services=services)
            exchange.offer(own)
        for key, report in exchange.due(setting.partners, self._applied, now):
            self._sockets.send(setting.partners[key], codec.dumps(report))
        is_written = all(self._has_own(one, own) for one in (self.named, self.registered))
        is_dropped = is_written and exchange.is_acknowledged()
        self._own.end_stops(is_dropped=is_dropped, has_other=self._has_healthy_instance)
        self._publish()

    def write_names(self) -> bool:
        """Bring the hosts file up to date, and return whether that has worked."""
        picture = self.picture
        is_wanted = picture.setting.spec.network.hosts_file is Switch.ON
        lines = list(names.lines(picture.services.values())) if is_wanted else []
        try:
            hosts_file.write_services(self._host, lines)
        except (DiskTrouble, StateCorrupt, LockHeld) as error:
            self._names_problem = error.summary()
            return False
        self._names_problem = None
        self._applied = {key: reports.digest(one) for key, one in picture.listings.items()}
        self.named = picture
        return True

    def write_keys(self) -> None:
        """A failure is a problem only once the lease may have expired."""
        picture, clock = self.picture, self._host.clock
        setting = picture.setting
        every = (one for service in picture.services.values() for one in service)
        own = (one for one in every if one.member.key == setting.node.key)
        wanted = registry.keys_of(own, setting.spec.services)
        try:
            self._registry.update(wanted, setting.etcd_members)
        except EtcdError as error:
            is_lost = bool(wanted) and self._lease_end.passed(clock)
            self._registry_problem = (
                (self._registry_problem or error.summary()) if is_lost else None
            )
        else:
            self._lease_end = Deadline.after(clock, registry.LEASE_SECONDS)
            self._registry_problem = None
        self.registered = picture

    def _current_setting(self) -> Setting:
        host, setting = self._host, self.picture.setting
        if not self._next_look.passed(host.clock):
            return setting
        self._next_look = Deadline.after(host.clock, LOOK_SECONDS)
        records = host.files.names(host.paths.roster)
        if records == self._records and not self._next_reload.passed(host.clock):
            return setting
        self._records, self._next_reload = records, Deadline.after(host.clock, RELOAD_SECONDS)
        return _load_setting(host)

    def _receive(self, setting: Setting, wait_seconds: float) -> None:
        for source, raw in self._sockets.receive(wait_seconds, max_bytes=MAX_REPORT_BYTES):
            sender = next((key for key, at in setting.partners.items() if at == source), None)
            if sender is None:
                continue
            with suppress(BadValue):
                unknown = codec.Unknown.IGNORE
                report = codec.loads(Report, raw, max_bytes=MAX_REPORT_BYTES, unknown=unknown)
                self._exchange.receive(sender, report, self._host.clock.monotonic())

    def _has_own(self, picture: Picture | None, own: Listing) -> bool:
        return picture is not None and picture.listings.get(picture.setting.node.key) == own

    def _has_healthy_instance(self, name: NodeName) -> bool:
        return any(one.health in PASSING for one in self.picture.services.get(name, ()))

    def _publish(self) -> None:
        seen = Seen(
            listings=self.picture.listings,
            names_problem=self._names_problem,
            registry_problem=self._registry_problem,
        )
        if seen == self._seen:
            return
        own_key, path = self.picture.setting.node.key, self._host.paths.services_seen
        for name, health in seen.listings[own_key].items():
            if health is not self._seen.listings.get(own_key, {}).get(name):
                self._host.console.say(f"{name}: {health}")
        self._seen = seen
        try:
            self._host.save(path, seen)
        except DiskTrouble:  # /run is full. The old file may say that all is well.
            self._host.files.remove(path)
