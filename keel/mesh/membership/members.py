"""The live members with their names and WireGuard keys, the same on all nodes with equal rosters.

(N1) A member's properties come from its self record with the highest counter, or from its admission
     until it has one. Of two with the same counter the lower hash wins, with the warning `clone`.
(N2) Of two members that claim one WireGuard key, the one that had it first keeps it
     (`_claim_rank`). The other stays a member without a key. Every join makes a new key, so honest
     members never collide.
(N3) Two members with one name both stay, shown as name~hex. A member has every name that one of its
     admitters gave it, so admitting it again under another name does not free the first.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv6Address

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.membership.records import Admission, Genesis, SelfRecord
from keel.mesh.membership.resolver import Resolution, resolve
from keel.mesh.membership.roster import Roster
from keel.mesh.membership.votes import Tally
from keel.record_types import replace
from keel.types import Capability, Endpoint, NodeName, RecordHash, SigningKey, WgKey


class Member(Struct, frozen=True, kw_only=True):
    key: SigningKey
    address: IPv6Address
    admission: Admission | Genesis
    admission_hash: RecordHash
    self_record: SelfRecord | None  # the newest
    self_hashes: tuple[RecordHash, ...]  # that record's, and a clone's after it
    names: frozenset[NodeName]
    remover: SigningKey | None  # the live admitter that may remove it
    distance: int  # in admissions from the founder
    display: str = ""  # its name, or name~hex (N3)
    wireguard: WgKey | None = None  # None while the key that it claims is another's (N2)

    @property
    def name(self) -> NodeName:
        return self.admission.name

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

    def speaks(self, kind: str) -> bool:
        """Whether its keel knows this kind of record or message."""
        return self.self_record is not None and f"{kind}.v1" in self.self_record.versions


class RosterWarning(Struct, frozen=True):
    code: str
    subject: SigningKey
    text: str


class View(Struct, frozen=True, kw_only=True):
    """`members` are sorted by address. `removed` has the records that removed each key."""

    members: tuple[Member, ...]
    removed: Mapping[SigningKey, tuple[RecordHash, ...]]
    tallies: Mapping[SigningKey, Tally]
    warnings: tuple[RosterWarning, ...]

    def by_key(self, key: SigningKey) -> Member | None:
        return next((member for member in self.members if member.key == key), None)

    def by_address(self, address: IPv6Address) -> Member | None:
        return next((member for member in self.members if member.address == address), None)

    def named(self, name: NodeName) -> tuple[Member, ...]:
        return tuple(member for member in self.members if name in member.names)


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
            display=_display_name(member, namesakes[member.name]),
            wireguard=member.claimed if owners[member.claimed] == member.key else None,
        )
        for member in live
    )
    return View(
        members=members,
        removed={key: tuple(sorted(by)) for key, by in sorted(resolution.removed.items())},
        tallies=resolution.tallies,
        warnings=tuple(_warnings(members)),
    )


def find(view: View, text: str) -> Member:
    """The live member with this name, name~hex, address or signing key; else Refused."""
    name, _, digits = text.partition("~")
    matches = [
        member
        for member in view.members
        if text in (member.key, member.address.compressed, *member.names)
        or (digits and name in member.names and member.key.startswith(digits))
    ]
    if not matches:
        raise Refused(
            "member-unknown",
            f"no live member is called {text}",
            "`keel mesh status` lists the members with their names and addresses",
        )
    if len(matches) > 1:
        which = ", ".join(f"{member.display} is {member.address.compressed}" for member in matches)
        raise Refused(
            "member-ambiguous",
            f"{len(matches)} members are called {text}: {which}",
            "name the one you mean by its address",
        )
    return matches[0]


def list_names(members: Iterable[Member]) -> str:
    return ", ".join(sorted(member.display for member in members))


def name_of(roster: Roster, key: SigningKey) -> str:
    """The name of a key, also after it was removed."""
    founder = roster.founding.genesis
    names = {body.ed25519: body.name for body in roster.bodies(Admission)}
    return names.get(key, founder.name if founder.ed25519 == key else key[:8])


def chain(roster: Roster, key: SigningKey) -> tuple[bytes, ...]:
    """The genesis, and the admissions that lead from it to a live member."""
    resolution = resolve(roster)
    if key not in resolution.live:
        raise Refused(
            "member-unknown",
            f"no live member has the key {key}",
            "`keel mesh sync` asks the other members for what this node may lack",
        )
    return (roster.founding.raw, *(entry.raw for entry in resolution.chain(key)))


def _live_members(roster: Roster, resolution: Resolution) -> Iterator[Member]:
    """Each by its own records: `view` settles the names and WireGuard keys that collide."""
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
    """The lowest claim to a WireGuard key wins.

    An admission beats a self record, because somebody else attests it. Its time counts only among
    those of one admitter, who can write any. So a member can take another's key through a puppet
    only if it could remove that one anyway (keel.mesh.membership.resolver, S4).
    """
    admission, own = member.admission, member.self_record
    if own is None or own.wireguard == admission.wireguard:
        admitter = admission.admitted_by if isinstance(admission, Admission) else member.key
        return 0, member.distance, admitter, admission.time, member.admission_hash
    return 1, max(own.wireguard_since, admission.time), member.distance, member.self_hashes[0]


def _display_name(member: Member, namesakes: Sequence[SigningKey]) -> str:
    digits = 4
    while len({key[:digits] for key in namesakes}) < len(namesakes):
        digits += 1
    return f"{member.name}~{member.key[:digits]}" if len(namesakes) > 1 else member.name


def _warnings(members: Sequence[Member]) -> Iterator[RosterWarning]:
    owners = {member.wireguard: member.display for member in members}
    first_user: dict[Endpoint, Member] = {}
    for member in members:
        name = member.display
        if len(member.self_hashes) > 1:
            text = f"{name} signed two self records of one number: two machines run with its key"
            yield RosterWarning("clone", member.key, text)
        if member.wireguard is None:
            text = f"{name} claims the WireGuard key of {owners[member.claimed]}"
            yield RosterWarning("wireguard-key-twice", member.key, text)
        if name != member.name:
            text = f"{name} at {member.address.compressed} has the name of another member"
            yield RosterWarning("name-twice", member.key, text)
        for endpoint in member.endpoints:
            other = first_user.setdefault(endpoint, member)
            if other is not member and endpoint.host.is_global:  # private ones repeat across sites
                text = f"{other.display} has {endpoint}, too"
                yield RosterWarning("endpoint-twice", member.key, text)
