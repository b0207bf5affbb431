"""What is true of the etcd cluster now: this node's own etcd and, by their words, the others'.

Owns the look; the document's shape is keel.mesh.monitoring.statusdocument's. Changes nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv6Address

from cryptography import x509
from msgspec import Struct

from keel.errors import Refused, StateCorrupt
from keel.mesh.etcdca import credentials, enrol, signerexport
from keel.mesh.etcdca.credentials import ProgramCertificate
from keel.mesh.etcdcluster import memberlist, memberplace, quorumpolicy, stalemember
from keel.mesh.etcdcluster.memberlist import MemberList, Source
from keel.mesh.etcdconf import localetcd, localetcdplan, localstatus
from keel.mesh.etcdconf.localstatus import LocalStatus
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdstate import Failure, Stage, files
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE
from keel.mesh.etcdstate.signer import signer_member, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import members
from keel.mesh.membership.members import Member
from keel.mesh.monitoring import signerview
from keel.mesh.monitoring.signerview import SignerLoss
from keel.mesh.monitoring.status import MeshSeen
from keel.mesh.node import selfrecord
from keel.mesh.node.store import Node, others
from keel.mesh.rotation import lastlook
from keel.mesh.rotation.lastlook import LastLook
from keel.outcome import Waiting
from keel.ports import Host, UnitState
from keel.ports.etcd import EtcdMember, EtcdStatus
from keel.ports.etcdids import id_text
from keel.spec.model import Spec
from keel.types import Capability, EtcdClusterId, FormationId, SigningKey

HERE, OPERATOR = "etcd here", "the operator"
ROOT = "root"
"""The kind of a certificate that nothing renews."""
INTERMEDIATE = "intermediate"
"""The one that the signer renews."""


class Phase(StrEnum):
    """How far this node is with etcd; the words of status --json."""

    NONE = "none"
    WAITING = "waiting"
    READY = "ready"
    FORMING = "forming"
    LEARNER = "learner"
    VOTER = "voter"
    REMOVED = "removed"


class Role(StrEnum):
    """What a member says of its own etcd when it is greeted."""

    NONE = "none"
    STARTING = "starting"
    LEARNER = "learner"
    VOTER = "voter"
    SILENT = "silent"
    """In the cluster, and its own etcd does not answer or has no leader."""


class Certificate(Struct, frozen=True, kw_only=True):
    kind: str
    serial: str
    not_before: datetime
    not_after: datetime


class Seat(Struct, frozen=True, kw_only=True):
    """A member of etcd's list, as this node knows it."""

    id: int
    name: str
    address: IPv6Address | None
    learner: bool
    member: Member | None
    """Of the mesh."""
    removed: bool
    """From the mesh."""
    role: Role
    """As it said of itself; silent when it said nothing."""
    answers: bool
    """It said just now how its etcd is: one that hears no leader is not silent."""


class EtcdSeen(Struct, frozen=True, kw_only=True):
    """The etcd cluster as this node sees it; `known`: who is in the cluster, and whose word that
    is; `seats`: the same by their names."""

    phase: Phase
    roles: Mapping[SigningKey, Role]
    waiting: tuple[Waiting, ...]
    failures: tuple[Failure, ...]
    known: MemberList = MemberList()
    seats: tuple[Seat, ...] = ()
    cluster_id: EtcdClusterId | None = None
    formation: FormationId | None = None
    holder: SigningKey | None = None
    status: EtcdStatus | None = None
    certificates: tuple[Certificate, ...] = ()
    crl_number: int = 0
    crl_next_update: datetime | None = None
    lost: SignerLoss | None = None
    """The signer was removed, and nobody is in its place."""
    barred: bool = False
    """Its etcd answers, and refuses keel."""
    restored: bool = False
    """Peers were told of a later state of this disk than it has."""
    corrupt: frozenset[int] = frozenset()
    """Whose data is not the others'."""
    successor: str | None = None
    """Who signs now, on a node that has the root's key all the same."""
    unexported: bool = False
    """The only copy of the root's key is here, a week after it was made."""
    programs: tuple[ProgramCertificate, ...] = ()
    """What programs got from this member."""
    ignored: tuple[str, ...] = ()
    """Settings in a drop-in of its unit that have no effect."""
    starting: bool = False
    """Its etcd answers nothing yet, and was started just now."""
    rotation: LastLook | None = None
    """An open one of its root, on the signer."""

    @property
    def voters(self) -> int:
        return sum(not one.learner for one in self.seats)

    @property
    def quorum(self) -> int:
        return self.voters // 2 + 1

    @property
    def silent(self) -> list[Seat]:
        """The voters that do not serve, as far as this node hears."""
        return [one for one in self.seats if not one.learner and one.role is not Role.VOTER]

    @property
    def spare(self) -> int:
        """How many more voters may fail before writes stop; below 0: they did."""
        return self.voters - len(self.silent) - self.quorum


def own_role(host: Host) -> Role:
    """This node's own etcd in a word; with a state that cannot be read none is known to serve."""
    try:
        stage = files.load_cluster(host).stage
        return _role(stage, localstatus.status(host) if stage is not Stage.IDLE else None)
    except StateCorrupt:
        return Role.SILENT


def _role(stage: Stage, status: EtcdStatus | None) -> Role:
    if stage is Stage.IDLE:
        return Role.NONE
    if status is None or status.leader == 0:
        return Role.STARTING if stage is Stage.STARTING else Role.SILENT
    return Role.LEARNER if status.learner else Role.VOTER


def ask_own(host: Host) -> LocalStatus:
    """What this node's own etcd says of itself and its cluster: asked once, for all of a look."""
    try:
        idle = files.load_cluster(host).stage is Stage.IDLE
        return LocalStatus() if idle else localstatus.ask_local(host, listing=True)
    except StateCorrupt:
        return LocalStatus()


def take_status(host: Host, spec: Spec, seen: MeshSeen, own: LocalStatus) -> EtcdSeen:
    """One look; `own`: what this node's etcd said just now. A state file that cannot be read is
    among the failures: a look fails for nothing that it is there to show."""
    roles = {key: Role(said) for key, said in seen.etcd_roles.items() if said in set(Role)}
    try:
        return _look(State(host, seen.node, spec), roles, own, seen.units.etcd)
    except StateCorrupt as error:
        return _unreadable(host, roles, error)


def _unreadable(host: Host, roles: Mapping[SigningKey, Role], error: StateCorrupt) -> EtcdSeen:
    now, why, remedy = host.clock.now(), error.summary(), error.remedy()
    try:
        kept = files.load_failures(host).entries
    except StateCorrupt:
        kept = ()
    new = Failure(code=error.code, subject="status", text=why, remedy=remedy, since=now, last=now)
    return EtcdSeen(
        phase=Phase.WAITING,
        roles=roles,
        waiting=(Waiting(what=HERE, waiting_for=OPERATOR, why=why, remedy=remedy),),
        failures=(*kept, new),
    )


def _look(
    state: State,
    roles: Mapping[SigningKey, Role],
    own: LocalStatus,
    unit: UnitState,
) -> EtcdSeen:
    host, node = state.host, state.node
    cluster = state.cluster
    read = state.crl
    if read is None and (raw := files.load_crl(host)):
        read = crls.read_crl(raw, state.roots)  # raises what is wrong with it
    voters = [m.address for m in others(node) if roles.get(m.key) is Role.VOTER]
    known = (
        MemberList() if cluster.stage is Stage.IDLE else memberlist.known(host, own.status, voters)
    )
    phase = _in_list(node, cluster.stage, known) or _phase(
        host, state.spec, node, cluster.stage, own.status
    )
    roles = {**roles, node.key: _role(cluster.stage, own.status)}
    in_cluster = [key for key, role in roles.items() if role is not Role.NONE]
    lost = signerview.find(state, in_cluster)
    able = selfrecord.own_capability(host, state.spec) is Capability.ETCD
    planned = _plan_waits(state, own, unit) if able else ()
    left = (*planned, *enrol.waiting(state))
    if lost is None:
        left = left or _idle_waits(state, phase, roles)
    return EtcdSeen(
        phase=phase,
        cluster_id=cluster.cluster_id,
        formation=cluster.formation,
        holder=signer_of(state),
        lost=lost,
        status=own.status,
        barred=own.barred,
        known=known,
        seats=_seats(node, known, roles),
        roles=roles,
        certificates=certificates(state),
        crl_number=read.number if read else 0,
        crl_next_update=read.next_update if read else None,
        waiting=tuple(one for one in left if _holds(one, phase, known)),
        failures=files.load_failures(host).entries,
        restored=cluster.stage is not Stage.IDLE and stalemember.is_restored(host, node),
        corrupt=localstatus.corrupt_by(host, own.status) if own.status else frozenset(),
        successor=_successor(state),
        unexported=cluster.stage is Stage.FORMED and signerexport.is_missing(state),
        programs=credentials.issued(host),
        ignored=localetcd.settings_without_effect(host, unit) if able else (),
        starting=cluster.stage is Stage.FORMED and _starts(own, unit),
        rotation=lastlook.load(host),
    )


def _successor(state: State) -> str | None:
    record = state.signing_record
    if (
        record is None
        or record.ed25519 == state.node.key
        or not state.host.files.names(state.host.paths.roots)
    ):
        return None
    return signer_name(state)


def _seats(node: Node, known: MemberList, roles: Mapping[SigningKey, Role]) -> tuple[Seat, ...]:
    gone = quorumpolicy.removed_addresses(node.roster, node.view)

    def seat(one: EtcdMember) -> Seat:
        at = one.address
        member = node.view.by_address(at) if at else None
        name = one.name or (str(at) if at else id_text(one.id))
        if member is not None:
            name = member.display
        elif at in gone:
            name = members.name_of(node.roster, gone[at])
        return Seat(
            id=one.id,
            name=name,
            address=at,
            learner=one.learner,
            member=member,
            removed=at in gone,
            role=roles.get(member.key, Role.SILENT) if member else Role.SILENT,
            answers=member is not None and member.key in roles,
        )

    return tuple(sorted(map(seat, known.members), key=lambda one: one.name))


def _in_list(node: Node, stage: Stage, known: MemberList) -> Phase | None:
    """What the list says of this node: taken out (by the mesh or by etcd), or a learner that has
    not served yet; None when it says nothing else than its own state."""
    own = next((one for one in known.members if one.address == node.address), None)
    if stage is Stage.FORMED:
        gone = known.source is Source.ETCD and own is None
        return Phase.REMOVED if gone or node.is_removed else None
    return Phase.LEARNER if own is not None and own.learner else None


def _holds(waiting: Waiting, phase: Phase, known: MemberList) -> bool:
    """Nobody waits for a leader that is there, or for a cluster that it was taken out of; a
    learner's vote is told by its role."""
    return phase is not Phase.REMOVED and not (
        waiting.what in (localetcdplan.A_LEADER, localetcdplan.A_VOTE) and known.leader != 0
    )


def _phase(host: Host, spec: Spec, node: Node, stage: Stage, status: EtcdStatus | None) -> Phase:
    match stage:
        case Stage.IDLE:
            if selfrecord.own_capability(host, spec) is not Capability.ETCD:
                return Phase.NONE
            if files.load_intermediate(host) is not None:
                return Phase.READY
            could = sum(one.capability is Capability.ETCD for one in node.view.members)
            known = signer_of(State(host, node)) is not None
            return Phase.WAITING if known or could >= BOOTSTRAP_SIZE else Phase.NONE
        case Stage.STARTING if status is None or status.leader == 0:
            return Phase.FORMING
        case _:  # a pass has yet to note the leader that its etcd follows
            return Phase.LEARNER if status is not None and status.learner else Phase.VOTER


def _starts(own: LocalStatus, unit: UnitState) -> bool:
    """A start takes seconds, or until most members run; whoever looks meanwhile saw no failure."""
    answers = own.status is not None or own.barred
    return not answers and unit.comes_up


def _plan_waits(state: State, own: LocalStatus, unit: UnitState) -> tuple[Waiting, ...]:
    try:
        return localetcd.plan_for(state, own, unit).waiting
    except Refused as error:  # a look fails for nothing that it is there to show
        why, remedy = error.summary(), error.remedy()
        return (Waiting(what=HERE, waiting_for=OPERATOR, why=why, remedy=remedy),)


def signer_name(state: State) -> str:
    member = signer_member(state)
    return member.display if member else "a signer of the etcd root"


def _idle_waits(
    state: State, phase: Phase, roles: Mapping[SigningKey, Role]
) -> tuple[Waiting, ...]:
    """What a capable node that is in no cluster waits for."""
    holder = signer_name(state)
    if phase is Phase.WAITING and signer_of(state) is None:
        why = "this mesh has no etcd root: `keel mesh etcd form` makes one"
        return (Waiting(what="the cluster", waiting_for=OPERATOR, why=why),)
    if phase is Phase.WAITING:
        why = "it has not granted this node's certificate yet"
        return (Waiting(what="a place in the cluster", waiting_for=holder, why=why),)
    if phase is not Phase.READY:
        return ()
    told = memberplace.own_wait(state.host, state.node.key, holder)
    if told is not None:
        return (told,)
    if any(role not in (Role.NONE, Role.STARTING) for role in roles.values()):
        why = "others formed the cluster; this node is in the queue"
        return (Waiting(what="a place in the cluster", waiting_for=holder, why=why),)
    return ()  # too few for a cluster: nobody keeps it waiting


def certificates(state: State) -> tuple[Certificate, ...]:
    found: list[tuple[str, x509.Certificate]] = []
    found += [(ROOT, root) for root in state.roots]
    granted = state.intermediate
    if granted is not None:
        found.append((INTERMEDIATE, granted[1].certificate))
    leaves = state.leaves
    if leaves is not None:
        found += [("member", leaves.member.leaf), ("client", leaves.client.leaf)]
    server = state.server
    if server is not None:
        found.append(("server", server[1].leaf))
    return tuple(
        Certificate(
            kind=kind,
            serial=certs.serial_of(certificate),
            not_before=certificate.not_valid_before_utc,
            not_after=certificate.not_valid_after_utc,
        )
        for kind, certificate in found
    )
