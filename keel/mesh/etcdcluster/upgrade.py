"""`keel mesh etcd upgrade`: a newer etcd on this member, while the others serve.

Debian's package would restart etcd without asking. So it is installed with systemctl offline, and
restarted in turn. The leader goes last and hands over first, which saves an election.
"""

import re
from collections.abc import Sequence

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.channel import rpc
from keel.mesh.etcdbackup import daily
from keel.mesh.etcdca.healthprobe import capable_others
from keel.mesh.etcdcluster import defragmentation, leadership, restart
from keel.mesh.etcdcluster.defragmentation import Database
from keel.mesh.etcdmsg.formmessages import REPORT, Measure, Measured
from keel.mesh.etcdstate import Stage, files
from keel.mesh.node.store import Node
from keel.outcome import Plan, Waiting
from keel.ports import Host
from keel.types import LOCALHOST, parse_version

Version = tuple[int, ...]

PACKAGES = ("etcd-server", "etcd-client")
BESIDE: dict[Version, Version] = {(3, 5): (3, 5, 0), (3, 6): (3, 5, 26)}
"""For each series, the oldest release that may run beside it."""
COUNT_LEARNERS = (
    *("grep", "--count", "--text", "--extended-regexp"),
    r'"peerURLs":\["https://[^"]*:2380"\][^}]*"isLearner":true',
)
"""Counts the learners in a database file, free pages included."""
APT_SECONDS = 3600.0  # 20 MB over a bad link
APT = ("apt-get", "install", "--only-upgrade")
INSTALL = (
    *("env", "SYSTEMD_OFFLINE=1", "DEBIAN_FRONTEND=noninteractive"),
    *(*APT, "-q", "-y", "-o", "Dpkg::Options::=--force-confold"),
)


class Upgrade(Struct, frozen=True, kw_only=True):
    """`members`: in the order to upgrade them. `installed`: the version on disk, by member name."""

    members: tuple[Database, ...]
    installed: dict[str, str]
    own: Database
    gets: str  # the version that this member runs afterwards
    packages: tuple[str, ...]  # what apt is to install; none when the program is there already

    @property
    def is_due(self) -> bool:
        return parse_version(self.gets) > parse_version(self.own.status.version)

    @property
    def heir(self) -> str | None:
        """The member that takes over if this one leads."""
        others = [db.name for db in self.members if db != self.own]
        return others[0] if self.own.leads and others else None

    @property
    def next(self) -> tuple[str, ...]:
        """The others that run an older etcd than this member gets."""
        return _older(self.members, self.own, parse_version(self.gets))


def survey_versions(host: Host, node: Node, packages: Sequence[str]) -> Upgrade:
    """What runs and is installed where, and what apt offers. Refused unless all members serve."""
    is_member = files.load_cluster(host).stage is Stage.FORMED
    members = defragmentation.require_healthy(host, node) if is_member else ()
    own = next((db for db in members if db.address == node.address), None)
    if own is None:
        raise Refused(
            "upgrade-no-member",
            "no etcd of the cluster runs on this node",
            "type it on a member that `keel mesh etcd status` lists",
        )
    installed = host.machine.etcd_version() or ""
    offered = _offered(host, packages or PACKAGES)
    newer = parse_version(offered) > parse_version(installed)
    host.console.waiting("asking the members what is installed there")
    reports = rpc.poll(host, node, capable_others(node), Measure(peers=()), REPORT, Measured)
    elsewhere = {member.display: report.etcd or "" for member, report in reports.items()}
    return Upgrade(
        members=members,
        installed=elsewhere | {own.name: installed},
        own=own,
        gets=offered if newer else installed,
        packages=tuple(packages or PACKAGES) if newer else (),
    )


def plan(host: Host, node: Node, survey: Upgrade) -> Plan:
    if not survey.is_due:
        return Plan()
    refuse_order(survey.members, survey.own, survey.gets)
    if parse_version(survey.gets)[:2] > parse_version(survey.own.status.version)[:2]:
        _refuse_learners(host)
    heir = survey.heir
    return Plan.of(
        (True, "take-snapshot", "etcd's data", "it is the way back"),
        (bool(survey.packages), "install", f"etcd {survey.gets}", "it starts with the restart"),
        (heir is not None, "move-leader", heir or "", "etcd here leads, and is the last"),
        restart.preview(host, node),
    )


def upgrade(host: Host, node: Node, survey: Upgrade) -> Waiting | str:
    """Returns the version that serves afterwards. Hold the tend's lock, and no other."""
    steps = plan(host, node, survey)
    if steps.waiting:
        raise restart.not_now(steps.waiting[0])
    if not steps:
        return survey.own.status.version
    daily.before_change(host)
    if survey.packages:
        host.console.waiting(f"apt installs etcd {survey.gets}")
        host.proc.run((*INSTALL, *survey.packages), timeout_seconds=APT_SECONDS)
        host.units.reload_configuration()
    if survey.heir is not None:
        leadership.move(host, node, survey.heir)
    return restart.restart(host, node) or host.etcd_at(LOCALHOST).status().version


def refuse_order(members: Sequence[Database], own: Database, gets: str) -> None:
    """Refuse a version that cannot run beside the others', and a leader that is not the last."""
    wanted = parse_version(gets)
    series = ".".join(str(number) for number in wanted[:2])
    least = BESIDE.get(wanted[:2])
    if least is None:
        raise Refused(
            "upgrade-unknown-series", f"this keel does not know etcd {series}", "upgrade keel first"
        )
    if behind := _older(members, None, least):
        needed = ".".join(str(number) for number in least)
        raise Refused(
            "upgrade-in-between",
            f"etcd {series} wants {needed} or later on every member first; older:"
            f" {', '.join(behind)}",
            "`keel mesh etcd upgrade etcd-server=VERSION etcd-client=VERSION` there, with the"
            f" newest {least[0]}.{least[1]} that `apt-cache madison etcd-server` lists",
        )
    older = _older(members, own, wanted)
    if own.leads and older:
        raise Refused(
            "upgrade-leader-last",
            f"etcd here leads, and is the last: {', '.join(older)} first",
            f"the same command on {older[0]}; or let that one lead: `keel mesh etcd leader"
            f" {older[0]}`",
        )


def _refuse_learners(host: Host) -> None:
    """3.5.16 leaves a promoted learner marked as one in its database, which 3.6 goes by. A newer
    3.5 corrects that, on the last member to get it only once the others have restarted."""
    database = str(host.paths.etcd_data / "member/snap/db")
    output = host.proc.run((*COUNT_LEARNERS, database), timeout_seconds=600.0, check=False).stdout
    if output.strip(b"0\n"):
        raise Refused(
            "upgrade-learners",
            "etcd's database here still calls a voter a learner, and the next series goes by that",
            "`keel mesh etcd restart` on each member, then `keel mesh etcd defrag`, then this"
            " again",
        )


def _older(members: Sequence[Database], own: Database | None, than: Version) -> tuple[str, ...]:
    return tuple(db.name for db in members if db != own and parse_version(db.status.version) < than)


def _offered(host: Host, packages: Sequence[str]) -> str:
    """The version of etcd-server that apt would install; "" when it would not."""
    output = host.proc.run((*APT, "-s", *packages)).stdout.decode(errors="replace")
    match = re.search(r"^Inst etcd-server .*\((?:\d+:)?(\d+\.\d+\.\d+)", output, re.MULTILINE)
    return match[1] if match else ""
