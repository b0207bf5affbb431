"""The facts that the rows of the table of remedies ask about. Pure.

This module has no remedies. It only names what this node has observed.
"""

from collections.abc import Collection, Iterable
from datetime import datetime

from msgspec import Struct

from keel.mesh.etcd.local import plan as local_plan
from keel.mesh.invite.fallback import accepts_connections
from keel.mesh.membership import record_builder, succession
from keel.mesh.membership.members import Member
from keel.mesh.monitoring.deciding import etcd_warnings, silent_members, site_outage, unreachable
from keel.mesh.monitoring.deciding.etcd_report import OPERATOR, UNFINISHED_RESET, EtcdReport, Role
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.monitoring.problems.catalog import entry_of
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, Code
from keel.mesh.monitoring.problems.problem import Origin, Problem
from keel.mesh.node.snapshot import Node
from keel.mesh.reach.tolerance import LinkKind
from keel.results import rule_names
from keel.results.remedy import Place
from keel.values.types import SigningKey

IN_CLUSTER = (Role.VOTER, Role.SILENT)
LOCAL_WAITS = (OPERATOR, local_plan.CLOCK, local_plan.CHANGE)
UNKNOWN_ROOT = frozenset({rule_names.GRANT_ROOT_UNKNOWN, rule_names.SIGNER_NEWER})
COPIED_KEY = "copied-key"  # The reason of a warning: this node's disk has another member's key.


class Situation(Struct, frozen=True, kw_only=True):
    """One problem, and the state in which this node has found it."""

    warning: Problem
    problems: tuple[Problem, ...]  # All current problems.
    mesh: MeshReport
    etcd: EtcdReport
    now: datetime
    is_doctor: bool = False  # The doctor is running, and has checked this node itself.

    @property
    def codes(self) -> set[str]:
        return {problem.code for problem in self.problems}

    @property
    def node(self) -> Node:
        return self.mesh.node

    def names(self, keys: Collection[SigningKey]) -> list[str]:
        return sorted(map(self.node.name_of, keys))

    def subject(self) -> Member:
        """Only for a warning whose subject is a member."""
        return next(one for one in self.node.view.members if one.display == self.warning.subject)

    # --- this node

    def is_removed(self) -> bool:
        return self.mesh.removed is not None

    def has_no_network(self) -> bool:
        """Whether a fault on this node makes every other member look dead."""
        is_broken = self.codes & {Code.INTERFACE_MISSING, Code.INTERFACE_CHANGED}
        return bool(is_broken or self.node.wireguard_key_owner)

    def has_local_cause(self) -> bool:
        """Whether the doctor has found a fault on this node that can cause the warning."""
        found = {one.code for one in self.problems if one.origin is Origin.FINDING}
        return not found.isdisjoint(entry_of(self.warning.code).explained_by)

    def has_unusable_disk(self) -> bool:
        return self.mesh.local.unusable_disk is not None

    def may_miss_records(self) -> bool:
        """Whether members may have joined or been removed without this node's knowledge."""
        return Code.SYNC_FAILED in self.codes

    def has_copied_key(self) -> bool:
        return self.warning.reason == COPIED_KEY

    def is_alone(self) -> bool:
        return {report.state for report in self.mesh.members} == {Liveness.DOWN}

    def may_be_forgotten(self) -> bool:
        """A node that was removed while it was offline sees only that all members stay silent."""
        return Code.ALL_SILENT in self.codes and not self.cut_off()

    # --- the other members

    def running(self) -> list[Member]:
        """Return this node, and then the members that respond."""
        up = [report.member for report in self.mesh.members if report.state is Liveness.UP]
        return [self.node.me, *up] if self.node.me else up

    def cut_off(self) -> list[MemberReport]:
        return unreachable.members(self.mesh)

    def down(self) -> list[MemberReport]:
        """Return the silent members for which this node has no sign that they are running.

        Without a quorum the operator cannot wait, so members that are only suspect count too.
        """
        states = {Liveness.DOWN, *([Liveness.SUSPECT] if Code.ETCD_NO_QUORUM in self.codes else [])}
        cut_off = self.cut_off()
        return [one for one in self.mesh.members if one.state in states and one not in cut_off]

    def are_most_down(self) -> bool:
        down = len(self.down())
        return down > max(1, len(self.mesh.members) - down)

    def long_silent(self) -> list[str]:
        return [one.member.display for one in self.down() if silent_members.is_long_silent(one)]

    def concerned(self) -> list[MemberReport]:
        """Return the silent members that the warning is about, or that are in its way."""
        silent = [report for report in self.mesh.members if report.state is not Liveness.UP]
        if self.warning.code in (*SILENT_MEMBER, Code.HOST_NAME_UNRESOLVED, Code.SITE_OFFLINE):
            names = self.warning.subject.split(site_outage.SEPARATOR)
            return [one for one in silent if one.member.display in names]
        if self.warning.code == Code.SITE_CUT_OFF:
            return site_outage.at_other_sites(self.mesh)
        if self.warning.code == Code.NAME_TWICE:
            return [one for one in silent if one.member in self.namesakes()]
        if self.warning.code == Code.ALL_SILENT:
            return silent
        return [one for one in silent if one.member.capable] if self._needs_voters() else []

    def _needs_voters(self) -> bool:
        if self.warning.code == Code.ETCD_WAITS:
            waits = (wait for wait in self.etcd.waiting if wait.what == self.warning.subject)
            return all(wait.waiting_for not in LOCAL_WAITS for wait in waits)
        return self.warning.code == Code.ROTATION_WAITS or not self.etcd.known.leader

    def is_down(self) -> bool:
        return any(one in self.down() for one in self.concerned())

    def silent_site(self) -> Code | None:
        """Return the code of the outage of a site, if that explains all concerned members."""
        explained = site_outage.why_silent(self.mesh, self.etcd)
        independent = (one for one in self.concerned() if one.lost_path is None)
        if not explained or any(one.member.display not in explained for one in independent):
            return None
        return Code.SITE_CUT_OFF if Code.SITE_CUT_OFF in self.codes else Code.SITE_OFFLINE

    def is_heard(self) -> bool:
        return any(one.heard for one in self.concerned())

    def is_heard_by_doctor(self) -> bool:
        return self.is_doctor and self.mesh.device is not None and self.is_heard()

    def reached_by_others(self) -> list[MemberReport]:
        down = (one for one in self.concerned() if one.state is Liveness.DOWN)
        return [one for one in down if self.mesh.witnesses[one.member.key]]

    # --- relays and successors

    def namesakes(self) -> list[Member]:
        """Return the members that have the name of the warning's subject, the oldest first."""
        subject = self.subject()
        line = succession.of(self.node.view, subject.key)
        earlier = (one for one in line.namesakes if one not in line.successors)
        return [*earlier, subject, *line.successors]

    def successor(self, key: SigningKey) -> Member | None:
        """Return the running machine that has joined later under this member's name."""
        later = succession.of(self.node.view, key).successors
        return next((member for member in later if member in self.running()), None)

    def is_half_replaced(self) -> bool:
        return self.is_down() and all(self.successor(one.member.key) for one in self.down())

    def stranded(self) -> list[MemberReport]:
        """Return the members that no member reaches, because their relay is gone."""
        return [one for one in self.cut_off() if not self.mesh.witnesses[one.member.key]]

    def lost_relays(self) -> set[SigningKey]:
        """Return the silent or removed members through which the concerned members were reached."""
        dependent = (one for one in self.concerned() if one.lost_path is not None)
        paths = (one.lost_path for one in dependent if one in self.stranded())
        return {key for path in paths if path for key in path.needs}

    def has_removed_relay(self) -> bool:
        relays = self.lost_relays()
        return bool(relays) and not any(map(self.node.view.by_key, relays))

    def new_relay(self) -> Member | None:
        """Return a running member through which the stranded members can reconnect."""
        candidates = [self.successor(key) for key in sorted(self.lost_relays())]
        if self.has_removed_relay():
            candidates += [member for member in self.running() if accepts_connections(member)]
        return next(filter(None, candidates), None)

    # --- etcd

    def removed_voters(self) -> set[SigningKey]:
        """Return the members that were removed from the mesh, but are still in etcd's list."""
        listed = {entry.address for entry in self.etcd.members if entry.removed}
        address_of = self.node.roster.founding.address_of
        return {key for key in self.node.view.removed if address_of(key) in listed}

    def blocked_voters(self) -> set[SigningKey]:
        """Return the voters that this node blocks, if it lacks a quorum."""
        voters = self.etcd.silent_voters if Code.ETCD_NO_QUORUM in self.codes else ()
        blocked = {block.key for block in self.node.trust.blocks}
        return {voter.key for voter in voters if voter.key in blocked and not voter.removed}

    def needs_removed_voters(self) -> bool:
        """Whether the quorum can never return. An interrupted replacement leaves this state."""
        etcd = self.etcd
        removed = sum(voter.removed for voter in etcd.silent_voters)
        return not etcd.known.leader and removed > 0 and etcd.voters - removed < etcd.quorum

    def not_serving(self) -> list[str]:
        """Return the other members that respond, but whose etcd is down or has no leader.

        A voter whose disk is from before it entered the cluster reports no role in etcd.
        """
        roles = self.etcd.roles
        stopped = {key for key, role in roles.items() if role is Role.SILENT}
        voters = (voter.key for voter in self.etcd.silent_voters if voter.key)
        stopped |= {key for key in voters if roles.get(key) is Role.NONE}
        return [one.display for one in self.running() if one.key in stopped - {self.node.key}]

    def do_voters_respond(self) -> bool:
        """Whether the voters that respond would be a quorum, if their etcd were serving."""
        etcd = self.etcd
        return etcd.voters - sum(not etcd.role_of(v) for v in etcd.silent_voters) >= etcd.quorum

    def is_only_etcd_silent(self) -> bool:
        return self.do_voters_respond() and bool(self.not_serving())

    def awaits_stopped_etcd(self) -> bool:
        return self._needs_voters() and bool(self.not_serving())

    def has_lost_data(self) -> bool:
        return self.warning.reason == rule_names.ETCD_DATA_MISSING

    def is_stopped_as_diverged(self) -> bool:
        return self.warning.reason == rule_names.ETCD_DATA_DIVERGED

    def has_lost_quorum(self) -> bool:
        etcd = self.etcd
        return etcd.in_cluster and not etcd.known.leader and etcd.spare_voters < 0

    def has_lost_data_and_quorum(self) -> bool:
        return self.has_lost_data() and self.has_lost_quorum()

    def is_crashing(self) -> bool:
        return self.etcd.status is None and local_plan.is_crashing(self.etcd.waiting)

    def is_about_member(self) -> bool:
        return any(entry.name == self.warning.subject for entry in self.etcd.members)

    def is_reset_unfinished(self) -> bool:
        return UNFINISHED_RESET in self.etcd.waiting

    # --- the signer and the certificates

    def has_no_signer(self) -> bool:
        return (
            self.etcd.lost_signer is not None and self.warning.reason != etcd_warnings.OWN_RENEWAL
        )

    def lacks_root_key(self) -> bool:
        """Whether the warning is about this signer's missing key, or its remedy needs that key."""
        if self.warning.code == Code.ETCD_FAILED:
            return self.warning.reason == rule_names.SIGNER_KEY_MISSING
        return any(failure.code == rule_names.SIGNER_KEY_MISSING for failure in self.etcd.failures)

    def has_old_state(self) -> bool:
        return self.warning.reason == rule_names.ETCD_STATE_OLDER

    def was_signer(self) -> bool:
        return self.etcd.unverified_successor is not None

    def has_expired_root(self) -> bool:
        expiry = self.etcd.root_expiry
        return expiry is not None and expiry <= self.now

    def distrusts_signer(self) -> bool:
        """Whether the warning results from a certificate whose root this node cannot confirm."""
        reasons = {self.warning.reason}
        if self.warning.code == Code.ETCD_WAITS:
            reasons = {failure.code for failure in self.etcd.failures}
        return bool(reasons & UNKNOWN_ROOT) and self.etcd.signer is not None

    # --- where a command works

    def place_of(self, member: Member) -> str:
        return Place.HERE if member.key == self.node.key else member.display

    def may_remove(self, author: Member, keys: Collection[SigningKey]) -> bool:
        node = self.node
        members = filter(node.view.by_key, keys)
        rights = (record_builder.right_to_remove(node.roster, author.key, key) for key in members)
        return node.view.recovery_key is not None or record_builder.Right.NONE not in rights

    def remover(self, member: Member) -> Member | None:
        """Return a running member that has the right to remove this member."""
        others = (one for one in self.running() if one != member)
        return next((one for one in others if self.may_remove(one, [member.key])), None)

    def replacer(self, keys: Collection[SigningKey]) -> Member | None:
        """Return the running member that is best able to replace these members.

        A command that has begun blocks all other members. Only a member with etcd's data can repair
        the cluster and the signer. Before the first cluster, a new signer needs at least a root
        certificate. Among equals, this node is preferred, unless it is the successor.
        """
        has_no_data = self.etcd.obstacle == rule_names.ETCD_DATA_MISSING

        def ability(member: Member) -> tuple[bool, ...]:
            has_begun = member.key == self.mesh.local.replacing
            is_empty = has_no_data and member.key == self.node.key
            has_data = self.etcd.roles.get(member.key) in IN_CLUSTER and not is_empty
            lacks_root = member.key == self.node.key and self.etcd.root_expiry is None
            may_sign = member.capable and not lacks_root
            is_successor = member in map(self.successor, keys)
            return has_begun, has_data, self.may_remove(member, keys), may_sign, not is_successor

        survivors = (member for member in self.running() if member.key not in keys)
        return max(survivors, key=ability, default=None)

    def is_apart(self, member: Member, keys: Collection[SigningKey]) -> bool:
        """Whether this member has no path to another one that runs, and that a repair may need."""
        witnessed = (one.member for one in self.cut_off() if one not in self.stranded())
        others = {one.key for one in (*self.running(), *witnessed) if one.capable}
        links = (self.mesh.topology.link(member.key, key) for key in others - {member.key, *keys})
        return any(link.kind is LinkKind.NONE for link in links)

    def lacks_signer_keys(self, keys: Collection[SigningKey]) -> bool:
        """Whether a replacement needs a new signer, in a mesh without a recovery key."""
        is_lost = self.etcd.lost_signer is not None or self.etcd.signer_key in keys
        return is_lost and self.node.view.recovery_key is None


def situations(
    problems: Iterable[Problem],
    mesh: MeshReport,
    etcd: EtcdReport,
    now: datetime,
    *,
    is_doctor: bool = False,
) -> list[Situation]:
    every = tuple(problems)
    return [
        Situation(warning=one, problems=every, mesh=mesh, etcd=etcd, now=now, is_doctor=is_doctor)
        for one in every
    ]
