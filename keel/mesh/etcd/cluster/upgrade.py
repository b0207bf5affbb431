"""`keel mesh etcd upgrade`: a newer etcd on this member, while the others serve.

Debian's package would restart etcd without asking. So it is installed with systemctl offline, and
restarted in turn. The leader goes last and hands over first, which saves an election.

Versions are those of the package, with Debian's revision: a security update changes nothing else.
"""

import re
from collections.abc import Sequence

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.channel import rpc
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd.cluster import defragmentation, etcd_package, leadership, restart
from keel.mesh.etcd.cluster.defragmentation import Database
from keel.mesh.etcd.cluster.version_policy import BESIDE, version_text
from keel.mesh.etcdmsg.formmessages import REPORT, Measure, Measured
from keel.mesh.etcdstate import Stage, files
from keel.mesh.node.store import Node
from keel.outcome import Plan, Waiting
from keel.ports import Host
from keel.types import LOCALHOST, parse_version

PACKAGES = ("etcd-server", "etcd-client")
COUNT_LEARNERS = (
    *("grep", "--count", "--text", "--extended-regexp"),
    r'"peerURLs":\["https://[^"]*:2380"\][^}]*"isLearner":true',
)
"""Counts the learners in a database file, free pages included."""
APT_SECONDS = 3600.0  # 20 MB over a bad link
APT = ("apt-get", "install", "--only-upgrade", "--allow-change-held-packages")
INSTALL = (
    *("env", "SYSTEMD_OFFLINE=1", "DEBIAN_FRONTEND=noninteractive"),
    *(*APT, "-q", "-y", "-o", "Dpkg::Options::=--force-confold"),
)


class Upgrade(Struct, frozen=True, kw_only=True):
    """`running` and `installed` are by member name. Their versions lack Debian's revision where a
    member does not tell it."""

    members: tuple[Database, ...]  # in the order to upgrade them
    running: dict[str, str]
    installed: dict[str, str]
    own: Database
    gets: str  # the version that this member runs afterwards
    packages: tuple[str, ...]  # what apt is to install; none when the program is there already
    is_due: bool
    next: tuple[str, ...]  # the other members that run an older version than this member gets

    @property
    def heir(self) -> str | None:
        """The member that takes over if this one leads."""
        others = [db.name for db in self.members if db != self.own]
        return others[0] if self.own.leads and others else None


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
    host.console.waiting("asking apt and the members for their versions of etcd")
    offered = _offered(host, packages or PACKAGES)
    running, installed = _versions(host, node, members, own)
    installs = host.machine.is_newer(offered, than=installed[own.name])
    gets = offered if installs else installed[own.name]
    behind = [name for name, version in running.items() if _is_behind(host, version, gets)]
    return Upgrade(
        members=members,
        running=running,
        installed=installed,
        own=own,
        gets=gets,
        packages=tuple(packages or PACKAGES) if installs else (),
        is_due=installs or own.name in behind,
        next=tuple(name for name in behind if name != own.name),
    )


def _versions(
    host: Host, node: Node, members: Sequence[Database], own: Database
) -> tuple[dict[str, str], dict[str, str]]:
    """What runs and what is installed, by member name. The program's own version counts where the
    package's is unknown, or was recorded before the program changed."""
    reports = rpc.poll(host, node, capable_others(node), Measure(peers=()), REPORT, Measured)
    installed = {member.display: report.etcd or "" for member, report in reports.items()}
    installed[own.name] = host.machine.etcd_version() or ""
    running = {db.name: db.status.version for db in members}
    packages = etcd_package.ask(host, node, capable_others(node))
    if (own_package := etcd_package.current(host)) is not None:
        packages[own.name] = own_package
    for name, package in packages.items():
        if parse_version(package.running) == parse_version(running.get(name, "")):
            running[name] = package.running
        if parse_version(package.installed) == parse_version(installed.get(name, "")):
            installed[name] = package.installed
    return running, installed


def _is_behind(host: Host, runs: str, gets: str) -> bool:
    if "-" in runs and "-" in gets:  # both have a revision
        return host.machine.is_newer(gets, than=runs)
    return parse_version(runs) < parse_version(gets)


def plan(host: Host, node: Node, survey: Upgrade) -> Plan:
    if not survey.is_due:
        return Plan()
    refuse_series(survey.members, survey.gets)
    _refuse_leader_first(survey)
    if parse_version(survey.gets)[:2] > parse_version(survey.own.status.version)[:2]:
        _refuse_learners(host)
    heir = survey.heir
    return Plan.of(
        (True, "take-snapshot", "etcd's data", "it is the way back"),
        (
            bool(survey.packages),
            "install",
            f"etcd {survey.gets}",
            "it is newer than the installed version",
        ),
        (heir is not None, "move-leader", heir or "", "etcd here leads, and is the last"),
        restart.preview(host, node),
    )


def upgrade(host: Host, node: Node, survey: Upgrade) -> Waiting | str:
    """Returns the version that serves afterwards. Hold the tend's lock, and no other."""
    steps = plan(host, node, survey)
    if steps.waiting:
        raise restart.not_now(steps.waiting[0])
    # After an interruption, only this record shows that a restart is due.
    etcd_package.refresh(host)
    if not steps:
        return survey.running[survey.own.name]
    daily.before_change(host)
    if survey.packages:
        host.console.waiting(f"apt installs etcd {survey.gets}")
        _install(host, survey.packages)
    if survey.heir is not None:
        leadership.move(host, node, survey.heir)
    waiting = restart.restart(host, node)
    etcd_package.refresh(host)
    if waiting:
        return waiting
    _require_running(host, survey.gets)
    return survey.gets


def _require_running(host: Host, package: str) -> None:
    runs = host.etcd_at(LOCALHOST).status().version
    if parse_version(runs) != parse_version(package):
        raise Refused(
            "upgrade-not-running",
            f"etcd was restarted for {package}, but reports version {runs}",
            "run `dpkg --verify etcd-server` and `systemctl cat etcd` to see which program starts",
        )


def _install(host: Host, packages: Sequence[str]) -> None:
    """A hold keeps `apt upgrade` from restarting etcd. An installation clears it: set it again."""
    held = host.proc.run(("apt-mark", "showhold", *PACKAGES)).stdout.decode().split()
    try:
        host.proc.run((*INSTALL, *packages), timeout_seconds=APT_SECONDS)
    finally:
        if held:
            host.proc.run(("apt-mark", "hold", *held))
    host.units.reload_configuration()


def refuse_series(members: Sequence[Database], gets: str) -> None:
    """Refuse a version that cannot run beside the other members' versions."""
    wanted = parse_version(gets)
    series = version_text(wanted[:2])
    least = BESIDE.get(wanted[:2])
    if least is None:
        raise Refused(
            "upgrade-unknown-series", f"this keel does not know etcd {series}", "upgrade keel first"
        )
    if behind := [db.name for db in members if parse_version(db.status.version) < least]:
        needed = version_text(least)
        raise Refused(
            "upgrade-in-between",
            f"etcd {series} wants {needed} or later on every member first; older:"
            f" {', '.join(behind)}",
            "`keel mesh etcd upgrade etcd-server=VERSION etcd-client=VERSION` there, with the"
            f" newest {least[0]}.{least[1]} that `apt-cache madison etcd-server` lists",
        )


def _refuse_leader_first(survey: Upgrade) -> None:
    older = survey.next
    if survey.own.leads and older:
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


def _offered(host: Host, packages: Sequence[str]) -> str:
    """The version of etcd-server that apt would install; "" when it would not."""
    output = host.proc.run((*APT, "-s", *packages)).stdout.decode(errors="replace")
    match = re.search(r"^Inst etcd-server [^(]*\(([^ )]+)", output, re.MULTILINE)
    return match[1] if match else ""
