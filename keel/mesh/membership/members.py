"""Computes the current members, with their names and WireGuard keys, from a roster.

Nodes with equal rosters compute equal members.

Invariants:
* A member's properties come from its self record with the highest counter, or from its admission if
  it has no self record yet. If two self records have that counter, the one with the lower hash is
  used, and the warning `clone` is raised.
* (N1) If two members claim the same WireGuard key, the member that had the key first keeps it
  (`_claim_rank`). The other one stays a member, without a WireGuard key. Every join creates a new
  key, so honest members never collide.
* (N2) If two members have the same name, both stay members and are shown as name~hex. A member has
  every name that one of its admitters gave it. So admitting a member again under another name does
  not free the first name.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Address

from msgspec import Struct

from keel.mesh.membership import announced
from keel.mesh.membership.records import (
    Admission,
    Genesis,
    RecoveryKey,
    SelfRecord,
)
from keel.mesh.membership.resolver import Resolution, resolve
from keel.mesh.membership.roster import Roster
from keel.results import rule_names
from keel.results.errors import Refused
from keel.results.remedy import join_names as join_names  # belongs beside `list_names`
from keel.spec.model import DEFAULT_ELECTION_MS, DEFAULT_QUOTA_MB
from keel.values.record_types import replace
from keel.values.types import (
    Capability,
    Endpoint,
    NodeName,
    RecordHash,
    SigningKey,
    WgKey,
)

SHORT_LIST_COLUMNS = 22


class Member(Struct, frozen=True, kw_only=True):
    key: SigningKey
    address: IPv6Address
    admission: Admission | Genesis
    admission_hash: RecordHash
    self_record: SelfRecord | None  # the newest self record
    self_hashes: tuple[RecordHash, ...]  # the hash of that record, then that of a clone's
    names: frozenset[NodeName]
    remover: SigningKey | None  # the admitter that may remove this member
    distance: int  # the number of admissions between the founder and this member
    display: str = ""  # the name to show: the plain name, or name~hex (N2)
    wireguard: WgKey | None = None  # None while another member owns the claimed key (N1)

    @property
    def name(self) -> NodeName:
        return self.admission.name

    @property
    def exact_name(self) -> str:
        """The name with digits of the key, which cannot mean an earlier member of that name."""
        return self.display if self.display != self.name else f"{self.name}~{self.key[:4]}"

    @property
    def claimed(self) -> WgKey:
        return (self.self_record or self.admission).wireguard

    @property
    def capability(self) -> Capability:
        return (self.self_record or self.admission).capability

    @property
    def capable(self) -> bool:
        return self.capability is Capability.ETCD

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        return self.self_record.endpoints if self.self_record else ()

    @property
    def roots(self) -> tuple[SigningKey, ...]:
        return self.self_record.roots if self.self_record else ()

    @property
    def lived(self) -> int:
        return self.self_record.lived if self.self_record else 0

    @property
    def facts(self) -> announced.Facts:
        return announced.parse(self.self_record.versions if self.self_record else ())

    @property
    def site(self) -> str | None:
        return self.facts.site

    @property
    def ipv4_range(self) -> IPv4Network | None:
        return self.facts.ipv4_range


class RosterWarning(Struct, frozen=True):
    code: str
    subject: SigningKey
    text: str


class View(Struct, frozen=True, kw_only=True):
    """The result of a roster. `members` is sorted by address.

    `removed` maps each removed key to the removals or votes that count against it.
    """

    members: tuple[Member, ...]
    removed: Mapping[SigningKey, tuple[RecordHash, ...]]
    warnings: tuple[RosterWarning, ...]
    recovery_key: RecoveryKey | None = None  # the newest
    former: Mapping[SigningKey, Admission | Genesis] = {}  # how the removed keys were admitted

    def by_key(self, key: SigningKey) -> Member | None:
        return next((member for member in self.members if member.key == key), None)

    def knows(self, key: SigningKey) -> bool:
        """Whether the key is a member, or was removed."""
        return key in self.removed or self.by_key(key) is not None

    def by_address(self, address: IPv6Address) -> Member | None:
        return next((member for member in self.members if member.address == address), None)

    def named(self, name: NodeName) -> tuple[Member, ...]:
        return tuple(member for member in self.members if name in member.names)

    def has_own_name(self, member: Member) -> bool:
        """Whether no other member has this member's name (N2)."""
        return self.named(member.name) == (member,)


def view(roster: Roster) -> View:
    resolution = resolve(roster)
    live = sorted(_live_members(roster, resolution), key=lambda member: member.address)
    owners: dict[WgKey, SigningKey] = {}
    namesakes = defaultdict(list)
    for member in sorted(live, key=_claim_rank):
        owners.setdefault(member.claimed, member.key)
        for name in member.names:
            namesakes[name].append(member.key)
    members = tuple(
        replace(
            member,
            display=distinct_name(member.name, member.key, namesakes[member.name]),
            wireguard=member.claimed if owners[member.claimed] == member.key else None,
        )
        for member in live
    )
    admissions: list[Admission | Genesis] = [roster.founding.genesis, *roster.bodies(Admission)]
    return View(
        members=members,
        removed={key: tuple(sorted(by)) for key, by in sorted(resolution.removed.items())},
        warnings=tuple(_warnings(members)),
        recovery_key=next(reversed(resolution.recovery.keys), None),
        former={one.ed25519: one for one in admissions if one.ed25519 in resolution.removed},
    )


def find(view: View, text: str) -> Member:
    """Return the member with this name, name~hex, address or signing key, or raise Refused."""
    name, _, digits = text.partition("~")
    matches = [
        member
        for member in view.members
        if text in (member.key, member.address.compressed, *member.names)
        or (digits and name in member.names and member.key.startswith(digits))
    ]
    if not matches:
        raise Refused(
            rule_names.MEMBER_UNKNOWN,
            f"{text} is not a member of this mesh",
            "run `keel mesh status --long` to see the names and addresses of the members",
        )
    if len(matches) > 1:
        which = ", ".join(f"{member.display} ({member.address.compressed})" for member in matches)
        raise Refused(
            rule_names.MEMBER_AMBIGUOUS,
            f"{len(matches)} members are named {text}: {which}",
            f"give the full name, such as {matches[0].display}, or the address of the member",
        )
    return matches[0]


def quota_of(member: Member) -> int | None:
    """Return the quota in MB with which the member's etcd runs. None without a self record."""
    default = DEFAULT_QUOTA_MB if member.self_record else None
    return member.facts.quota_mb or default


def shared_election_ms(members: Iterable[Member]) -> int:
    """Return the election timeout for a spec that has none: the value of most members with etcd.

    A short timeout is chosen only if the specs of more than half of these members allow it.
    """
    known = (member for member in members if member.capable and member.self_record)
    values = sorted(member.facts.election_ms or DEFAULT_ELECTION_MS for member in known)
    return values[len(values) // 2] if values else DEFAULT_ELECTION_MS


def list_names(members: Iterable[Member]) -> str:
    return ", ".join(sorted(member.display for member in members))


def short_list(members: Iterable[Member]) -> str:
    """Return the names for a line of progress, or their number if the names take too much room."""
    names = sorted(member.display for member in members)
    text = ", ".join(names)
    return text if len(text) <= SHORT_LIST_COLUMNS or len(names) == 1 else f"{len(names)} members"


def name_of(roster: Roster, key: SigningKey) -> str:
    """Return the name that belongs to a key, even if the key was removed."""
    founder = roster.founding.genesis
    names = {body.ed25519: body.name for body in roster.bodies(Admission)}
    return names.get(key, founder.name if founder.ed25519 == key else key[:8])


def chain(roster: Roster, key: SigningKey) -> tuple[bytes, ...]:
    """Return the genesis, and the admissions that lead from the founder to a member."""
    resolution = resolve(roster)
    if key not in resolution.live:
        raise Refused(
            rule_names.MEMBER_UNKNOWN,
            f"no member has the key {key}",
            "run `keel mesh sync` to fetch missing records from the other members",
        )
    return (roster.founding.raw, *(entry.raw for entry in resolution.chain(key)))


def _live_members(roster: Roster, resolution: Resolution) -> Iterator[Member]:
    """Build each member from its own records. `view` resolves name and key conflicts."""
    self_records: dict[SigningKey, dict[RecordHash, SelfRecord]] = defaultdict(dict)
    for record, entry in sorted(roster.entries.items()):
        if isinstance(entry.body, SelfRecord):
            self_records[entry.signer][record] = entry.body
    for key in sorted(resolution.live):
        admissions = resolution.admissions(key)
        admission = admissions[0].admission if admissions else roster.founding.genesis
        yield Member(
            key=key,
            address=roster.founding.address_of(key),
            admission=admission,
            admission_hash=admissions[0].record if admissions else roster.founding.record,
            self_record=next(iter(self_records[key].values()), None),
            self_hashes=tuple(self_records[key]),
            names=frozenset({admission.name, *(entry.admission.name for entry in admissions)}),
            remover=resolution.remover(key),
            distance=roster.distance[key],
        )


def _claim_rank(member: Member) -> tuple[object, ...]:
    """Rank a member's claim to its WireGuard key. The lowest rank wins (N1).

    A key in an admission ranks before a key in a self record, because another member attests it. An
    admitter can write any time into an admission, so times are compared only between admissions by
    the same admitter. As a result, a member can take the key in an admission only if it could
    remove that member anyway (keel.mesh.membership.resolver). A rotated key is in no admission,
    so any member can take it.
    """
    admission = member.admission
    own = member.self_record
    if own is None or own.wireguard == admission.wireguard:
        admitter = admission.admitted_by if isinstance(admission, Admission) else member.key
        return 0, member.distance, admitter, admission.time, member.admission_hash
    return 1, max(own.wireguard_since, admission.time), member.distance, member.self_hashes[0]


def distinct_name(name: NodeName, key: SigningKey, among: Sequence[SigningKey]) -> str:
    """Return the name, with enough digits of the key to tell the machines in `among` apart."""
    digits = 4
    while len({other[:digits] for other in among}) < len(among):
        digits += 1
    return f"{name}~{key[:digits]}" if len(among) > 1 else name


def call_old(text: str) -> str:
    """Write "the old a" for a~61e9, in a sentence about machines that were replaced."""
    return re.sub(r"([a-z0-9-]+)~[0-9a-f]+", r"the old \1", text)


def _warnings(members: Sequence[Member]) -> Iterator[RosterWarning]:
    owners = {member.wireguard: member.display for member in members}
    first_user: dict[Endpoint, Member] = {}
    for member in members:
        name = member.display
        if len(member.self_hashes) > 1:
            text = f"two machines have signed different records with the key of {name}"
            yield RosterWarning("clone", member.key, text)
        if member.wireguard is None:
            text = f"{name} uses the WireGuard key of {owners[member.claimed]}"
            yield RosterWarning("wireguard-key-twice", member.key, text)
        if name != member.name:
            text = (
                f"{name} at {member.address.compressed} has the same name as another member. The"
                " digits after ~ are the beginning of its key"
            )
            yield RosterWarning("name-twice", member.key, text)
        for endpoint in member.endpoints:
            other = first_user.setdefault(endpoint, member)
            # Members at different sites may well have the same private address.
            if other is not member and endpoint.host.is_global:
                text = f"{other.display} also uses the endpoint {endpoint}"
                yield RosterWarning("endpoint-twice", member.key, text)
