"""What this node has observed about itself and the other members. Pure."""

from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import cached_property
from itertools import combinations

from msgspec import Struct

from keel.mesh.membership.members import Member
from keel.mesh.monitoring.deciding import liveness
from keel.mesh.monitoring.deciding.check_results import CheckResult
from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.deciding.local_report import LocalReport
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.node import pending_change as pendingchange
from keel.mesh.node.snapshot import Node
from keel.mesh.node.unit_states import OwnUnits
from keel.mesh.reach import tolerance
from keel.mesh.reach.sites import Site
from keel.mesh.reach.tolerance import LastPath
from keel.mesh.services.instances import Seen
from keel.ports import WgDevice, WgPeerState
from keel.results.errors import Refused
from keel.values.types import Endpoint, SigningKey

THEFT_REMEMBERED = timedelta(days=7)
"""After this time, keel assumes that a removed signer was not stolen."""


class RecoverySummary(Struct, frozen=True, kw_only=True):
    """The field `recovery` of `keel mesh status --json`."""

    recoverable: bool
    """Whether `keel mesh replace --key` would work on this node."""
    recipient: str | None = None
    """The public part of the recovery key."""
    signer_copy: datetime | None = None
    why: str | None = None
    remedy: str | None = None


class MemberReport(Struct, frozen=True, kw_only=True):
    member: Member
    state: liveness.Liveness
    peer: WgPeerState | None
    silent_seconds: float | None
    silent_at_most: float | None
    clock_offset: timedelta | None
    heard: bool  # Packets from the member arrived during the ping.
    shut: bool  # The TCP connection to the member was neither accepted nor refused.
    round_trip_seconds: float | None = None
    small_packets_only: bool = False
    lost_path: LastPath | None = None  # The last path, if the members that it needs are silent.
    heard_at: Endpoint | None = None  # The source of the last direct packet, if anyone is silent.
    critical: tuple[str, ...] = ()  # The problems that the member reports about itself.
    refused: tuple[str, ...] = ()  # The members of services that this member's etcd refuses.

    @property
    def silence_code(self) -> Code:
        """Only for a member that is not up."""
        return Code.MEMBER_DOWN if self.state is liveness.Liveness.DOWN else Code.MEMBER_SUSPECT


class MeshReport(Struct, frozen=True, kw_only=True, dict=True):
    node: Node
    device: WgDevice | None
    members: tuple[MemberReport, ...]  # The other members, sorted by name.
    topology: tolerance.Topology
    tcp_bound: str
    pending_change: pendingchange.PendingChange | None
    etcd_roles: Mapping[SigningKey, str]
    units: OwnUnits
    local: LocalReport
    removed: Refused | None
    tend_silent_since: Mapping[SigningKey, datetime]
    recovery: RecoverySummary
    sites: tuple[Site, ...] = ()
    checks: tuple[CheckResult, ...] = ()
    services: Seen | None = None  # None unless the registrar runs.
    service_units: Mapping[SigningKey, Mapping[str, str]] = {}  # by member and service, if known
    failed_lookups: Mapping[str, Mapping[str, str]] = {}
    """For each member's name, the host names whose last lookup has failed, with the reason."""
    failing_services: Mapping[str, str] = {}  # Why this node's channel or worker does not serve.
    unapplied: tuple[str, ...] = ()
    """The settings that wait for `keel spec apply` (keel.mesh.reconcile.spec_plan)."""
    rosters_agree: bool
    """All other members responded and have this node's roster, so this node knows every member."""

    @property
    def others(self) -> list[Member]:
        """The other members, sorted by address as in the roster's view."""
        return sorted((report.member for report in self.members), key=lambda one: one.address)

    @property
    def cut_off(self) -> bool:
        """Whether several members exist and all are down. The fault is then probably local."""
        down = sum(other.state is liveness.Liveness.DOWN for other in self.members)
        return down == len(self.members) > 1

    @property
    def lacks_path(self) -> bool:
        """Whether two other members that are up have no path to each other."""
        up = [one.member.key for one in self.members if one.state is liveness.Liveness.UP]
        links = (self.topology.link(*two) for two in combinations(up, 2))
        return any(link.kind is tolerance.LinkKind.NONE for link in links)

    @cached_property
    def witnesses(self) -> Mapping[SigningKey, list[str]]:
        """For each member, the names of the other members that report a path to it."""
        topology = self.topology
        reporters = [one.member for one in self.members if one.member.key in topology.reports]
        return {
            member.key: [
                other.display
                for other in reporters
                if other.key != member.key
                and topology.link(other.key, member.key).kind is not tolerance.LinkKind.NONE
            ]
            for member in self.others
        }

    def link_to(self, member: Member) -> tolerance.Link:
        return self.topology.link(self.node.key, member.key)


def fault_tolerance(mesh: MeshReport, etcd: EtcdReport) -> tolerance.Tolerance:
    return tolerance.fault_tolerance(mesh.topology, etcd.serving_voters, etcd.quorum)
