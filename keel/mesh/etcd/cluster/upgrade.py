"""`keel mesh etcd upgrade`: installs a newer etcd on this member while the other members serve.

Versions in this module are those of the package. They include Debian's revision, because a security
update changes nothing else.

Invariants:
* (U1) An upgrade begins only if every member of etcd is a healthy voter.
* Debian's package never restarts etcd (keel.mesh.etcd.cluster.etcd_install). keel restarts etcd
  afterwards, with the other voters' consent (keel.mesh.etcd.cluster.restart).
* The leader is upgraded last. It transfers the leadership first, which avoids an election.
* (U2) A version is installed only if it can run beside the version of every member. A newer series
  is installed only if this member's database marks no member as a learner.
* The running version is recorded before apt runs. So after an interruption the command still knows
  that a restart is due.
* An installation that was interrupted is completed before etcd is restarted.
"""

from collections.abc import Sequence

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd.cluster import defragmentation, etcd_install, etcd_package, leadership, restart
from keel.mesh.etcd.cluster.defragmentation import Database
from keel.mesh.etcd.cluster.etcd_install import PACKAGES
from keel.mesh.etcd.local.series import BESIDE, version_text
from keel.mesh.etcdmsg.form_messages import REPORT, Measure, Measured
from keel.mesh.etcdstate import Stage, files
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import ProcFailed, Refused, after_change
from keel.results.outcome import Plan, Waiting
from keel.values.types import LOCALHOST, parse_version

COUNT_LEARNERS = (
    *("grep", "--count", "--text", "--extended-regexp"),
    r'"peerURLs":\["https://[^"]*:2380"\][^}]*"isLearner":true',
)
"""The command that counts the learners in a database file, including its free pages."""


class Upgrade(Struct, frozen=True, kw_only=True):
    """The members' versions of etcd, and the upgrade that is due on this member.

    The keys of `running` and `installed` are member names. A version lacks Debian's revision if the
    member does not report the revision.
    """

    members: tuple[Database, ...]  # Each member's name and status, in the order of the upgrades.
    running: dict[str, str]
    installed: dict[str, str]
    own: Database  # This member's entry in `members`.
    gets: str  # The version that this member runs after the upgrade.
    packages: tuple[str, ...]  # What apt must install. Empty if `gets` is completely installed.
    is_due: bool
    next: tuple[str, ...]  # The other members that run an older version than `gets`.

    @property
    def next_leader(self) -> str | None:
        """The member that takes over the leadership, if this member is the leader."""
        others = [db.name for db in self.members if db != self.own]
        return others[0] if self.own.leads and others else None


def survey_versions(host: Host, node: Node, packages: Sequence[str]) -> Upgrade:
    """Collect the members' versions, and the version that apt offers (U1)."""
    is_member = files.load_cluster(host).stage is Stage.FORMED
    members = defragmentation.require_healthy(host, node) if is_member else ()
    own = next((db for db in members if db.address == node.address), None)
    if own is None:
        raise Refused(
            rule_names.UPGRADE_NO_MEMBER,
            "this node is not an active member of the etcd cluster",
            "run this command on a member that `keel mesh etcd status` lists as a voter",
        )
    host.console.waiting("Checking the versions of etcd in apt and on the members")
    offered = etcd_install.offered(host, packages or PACKAGES)
    running, installed = _versions(host, node, members, own)
    is_newer = host.machine.is_newer(offered, than=installed[own.name])
    gets = offered if is_newer else installed[own.name]
    installs = is_newer or etcd_install.is_unfinished(host)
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
    """Return the running and the installed versions, by member name.

    The version that etcd itself reports is used if the package's version is unknown, or was
    recorded before the program changed.
    """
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


def _is_behind(host: Host, running: str, wanted: str) -> bool:
    if "-" in running and "-" in wanted:  # Both versions include a revision.
        return host.machine.is_newer(wanted, than=running)
    return parse_version(running) < parse_version(wanted)


def plan(host: Host, node: Node, survey: Upgrade) -> Plan:
    if not survey.is_due:
        return Plan()
    refuse_series(survey.members, survey.gets)
    _refuse_leader_first(survey)
    if parse_version(survey.gets)[:2] > parse_version(survey.own.status.version)[:2]:
        _refuse_learners(host)
    successor = survey.next_leader or ""
    return Plan.of(
        (True, "take-snapshot", "etcd's data", "take a snapshot of etcd's data"),
        (bool(survey.packages), "install", f"etcd {survey.gets}", f"install etcd {survey.gets}"),
        (bool(successor), "move-leader", successor, f"transfer the leadership to {successor}"),
        restart.preview(host, node),
    )


def upgrade(host: Host, node: Node, survey: Upgrade) -> Waiting | str:
    """Upgrade this member, and return the version that serves afterwards.

    The caller holds the tend's lock and no other.
    """
    steps = plan(host, node, survey)
    if steps.waiting:
        raise restart.not_now(steps.waiting[0])
    # After an interruption, the recorded version shows that a restart is due.
    etcd_package.refresh(host)
    if not steps:
        return survey.running[survey.own.name]
    daily.before_change(host)
    if survey.packages:
        etcd_install.install(host, survey.packages, survey.gets)
    with after_change(changed=bool(survey.packages)):
        if survey.next_leader is not None:
            leadership.move(host, node, survey.next_leader)
        waiting = restart.restart(host, node)
    etcd_package.refresh(host)
    if waiting:
        return waiting
    _require_running(host, survey.gets)
    return survey.gets


@after_change()
def _require_running(host: Host, package: str) -> None:
    runs = host.etcd_at(LOCALHOST).status().version
    if parse_version(runs) != parse_version(package):
        raise Refused(
            "upgrade-not-running",
            f"etcd {package} is installed, but the restarted etcd reports version {runs}",
            "run `dpkg --verify etcd-server` and `systemctl cat etcd` to see which program starts",
        )


def refuse_series(members: Sequence[Database], gets: str) -> None:
    """Refuse a version that cannot run beside the other members' versions."""
    wanted = parse_version(gets)
    series = version_text(wanted[:2])
    least = BESIDE.get(wanted[:2])
    if least is None:
        raise Refused(
            "upgrade-unknown-series",
            f"this version of keel does not support etcd {series}",
            "upgrade keel first",
        )
    if behind := [db.name for db in members if parse_version(db.status.version) < least]:
        needed = version_text(least)
        raise Refused(
            "upgrade-in-between",
            f"etcd {series} requires {needed} or later on every member first. These members run an"
            f" older version: {', '.join(behind)}",
            "run `keel mesh etcd upgrade etcd-server=VERSION etcd-client=VERSION` on each of these"
            f" members. VERSION is the newest {least[0]}.{least[1]} that"
            " `apt-cache madison etcd-server` lists. If that version is too old, download the"
            " packages as in docs/upkeep.md",
        )


def _refuse_leader_first(survey: Upgrade) -> None:
    older = survey.next
    if survey.own.leads and older:
        raise Refused(
            "upgrade-leader-last",
            "this member is the leader of etcd, and must be upgraded last",
            f"run this command on {', '.join(older)} first, or transfer the leadership with"
            f" `keel mesh etcd leader {older[0]}`",
        )


def _refuse_learners(host: Host) -> None:
    """Refuse a newer series while the database marks a voter as a learner (U2).

    etcd 3.5.16 leaves that mark after a promotion, and 3.6 relies on the mark. A newer 3.5 clears
    the mark, but the member that was upgraded last keeps it until the others have restarted.

    Fixed in 3.5.20: https://github.com/etcd-io/etcd/issues/19557
    Fixed in 3.5.24 for a mark from an older member: https://github.com/etcd-io/etcd/issues/20793
    """
    argv = (*COUNT_LEARNERS, str(host.paths.etcd_data / "member/snap/db"))
    search = host.proc.run(argv, timeout_seconds=600.0, check=False)
    if search.returncode not in (0, 1):  # grep exits with 1 if nothing matches.
        raise ProcFailed(argv, search.returncode, search.stderr.decode(errors="replace"))
    if search.stdout.strip(b"0\n"):
        raise Refused(
            "upgrade-learners",
            "cannot upgrade to a newer series: this member's database still marks a voter as a"
            " learner",
            "run `keel mesh etcd restart` on each member, one at a time. Then run"
            " `keel mesh etcd defrag`, and run this command again",
        )
