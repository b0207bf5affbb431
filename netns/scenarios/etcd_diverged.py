"""One member's data is wrong, and etcd has raised no alarm.

A good member then fails the check that etcd makes when it starts. That member must not be replaced
with a copy of the wrong data. The steps in the manual lead back to a healthy cluster.

Then two members go back to older disks, and elect a leader without the third member. That member
is cut off twice, switched off twice, and once notices nothing. Each time the hints bring its keys
back. A leader that was only cut off raises no alarm, although it has entries that the others lack.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import data_transfer, etcdcluster, gone_back, hints

NAME = "etcd_diverged"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
RIGHT, WRONG = "the-right-value", "a-wrong-value.."
MEMBER = "/var/lib/keel-etcd/data/member"
TEND = ("systemctl", "start", "keel-mesh-etcd.service")
RECOVER = ("keel", "mesh", "etcd", "recover")


def run(lab: Lab, report: Report) -> None:
    diverge(lab, report)
    lab.exec(C, ["systemctl", "restart", "etcd"], check=False)
    failed = "found data inconsistency with peers"
    lab.wait(lambda: failed in lab.journal(C, "-u", "etcd"), PATIENCE_SECONDS, "c's check to fail")
    done = lab.exec(C, RECOVER, check=False)
    refused = done.returncode == 3 and "a and b have different data" in done.stderr
    report.expect(refused, f"the good member is not replaced: {done.stderr.strip()}")
    compared = lab.exec(A, ["keel", "mesh", "etcd", "compare", B]).stdout
    report.expect(RIGHT in compared and WRONG in compared, "compare shows both values")

    lab.exec(B, ["systemctl", "mask", "--now", "etcd"])
    etcdcluster.wait_for_voters(lab, (A, C))
    lab.wait(partial(is_replaced, lab, B), PATIENCE_SECONDS, "b to be replaced")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    for name in EVERYONE:
        report.expect(etcdcluster.get(lab, name, "value") == RIGHT, f"{name} has the right value")

    deposed_leader(lab, report)
    while_cut_off(lab, report, "cut-off")
    # With a higher term, a deposes the leader when it returns.
    while_cut_off(lab, report, "higher-term", leaders=(B, C, B, A))
    while_switched_off(lab, report)
    while_switched_off_for_long(lab, report)
    without_warning(lab, report)


def deposed_leader(lab: Lab, report: Report) -> None:
    gone_back.make_leader(lab, A)
    lab.cut(A)
    report.expect(not etcdcluster.put(lab, A, "uncommitted", "1"), "a cannot commit its entry")
    lab.wait(partial(gone_back.holds_copy, lab, A), PATIENCE_SECONDS, "a to save its data")
    etcdcluster.wait_for_write(lab, B, "committed", "1", PATIENCE_SECONDS)
    lab.heal(A)
    lab.wait(lambda: not gone_back.holds_copy(lab, A), PATIENCE_SECONDS, "a to drop its copy")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    gone_back.expect_no_alarm(lab, report, EVERYONE)


def while_cut_off(lab: Lab, report: Report, prefix: str, leaders: Sequence[Name] = ()) -> None:
    keys = gone_back.outvote(lab, A, (B, C), prefix, away=lab.cut, leaders=leaders)
    lab.wait(partial(gone_back.holds_copy, lab, A), PATIENCE_SECONDS, "a to save its data")
    lab.heal(A)
    seconds = lab.wait(partial(gone_back.is_stopped, lab, A), PATIENCE_SECONDS, "a's etcd to stop")
    report.note(f"keel stopped etcd on a {seconds:.0f} s after the link had returned")
    hints.expect_raised(lab, report, A, "etcd-diverged").type("keel mesh etcd recover")
    gone_back.restore_keys(lab, report, A, keys)


def while_switched_off(lab: Lab, report: Report) -> None:
    """The others have gone beyond a's last revision, so only the keys themselves differ."""
    keys = gone_back.outvote(lab, A, (B, C), "switched-off", away=lab.kill)
    for _ in range(2 * gone_back.KEYS):
        etcdcluster.wait_for_write(lab, B, "switched-off/later", "new", PATIENCE_SECONDS)
    lab.start(A)
    seconds = lab.wait(partial(gone_back.has_given_up, lab, A), 2 * PATIENCE_SECONDS, "the alarm")
    report.note(f"keel saved a's data {seconds:.0f} s after the boot")
    is_refused = "have gone on without writes" in lab.journal(A, "-b", "-u", "etcd")
    report.expect(is_refused, "a's etcd did not start")
    hints.expect_raised(lab, report, A, "etcd-diverged").type("keel mesh etcd recover")
    gone_back.restore_keys(lab, report, A, keys)


def while_switched_off_for_long(lab: Lab, report: Report) -> None:
    """The leader has dropped the entries that a lacks, and so replaces a's whole database.

    After a compaction, which etcd makes every hour, etcd's check at the start sees no difference.
    """
    last = "off-for-long/last"
    away = partial(cut_power_after_write, lab, last)
    keys = gone_back.outvote(lab, A, (B, C), "off-for-long", away=away) | {last: "lost"}
    data_transfer.outrun_log(lab, report, B)
    revision = etcdcluster.query(lab, B, "get", "value")["header"]["revision"]
    etcdcluster.etcdctl(lab, B, "compaction", str(revision))
    lab.start(A)
    hints.expect_raised(lab, report, A, "etcd-diverged")
    report.expect(not gone_back.is_stopped(lab, A), "a has the leader's data, and keeps serving")
    if "Saving etcd's data" in lab.journal(A, "-b", "-u", "etcd"):
        report.note("the last write was only in a's log, so the start guard has saved the data")
    gone_back.restore_keys(lab, report, A, keys)


def without_warning(lab: Lab, report: Report) -> None:
    """Machines that resume with their memory pass no start guard, and may return before a misses
    its leader. Here a's etcd is suspended instead, until the leader has to send its database."""

    def suspend(name: Name) -> None:
        lab.exec(name, TEND)
        lab.exec(name, ["systemctl", "kill", "--signal=STOP", "etcd"])
        lab.cut(name)

    gone_back.make_leader(lab, B)
    keys = gone_back.outvote(lab, A, (B, C), "unwarned", away=suspend)
    data_transfer.outrun_log(lab, report, B)
    report.expect(not gone_back.holds_copy(lab, A), "a has made no snapshot")
    before = databases_received(lab, A)
    lab.heal(A)
    lab.exec(A, ["systemctl", "kill", "--signal=CONT", "etcd"])
    lab.wait(
        lambda: databases_received(lab, A) > before or gone_back.is_stopped(lab, A),
        PATIENCE_SECONDS,
        "the leader's database",
    )
    lab.exec(A, TEND)
    warning = hints.expect_raised(lab, report, A, "etcd-diverged")
    if gone_back.is_stopped(lab, A):  # The comparison was faster than the leader's database.
        warning.type("keel mesh etcd recover")
    gone_back.restore_keys(lab, report, A, keys)


def databases_received(lab: Lab, name: Name) -> int:
    return lab.journal(name, "-u", "etcd", "-o", "cat").count('"msg":"applied snapshot"')


def cut_power_after_write(lab: Lab, key: str, name: Name) -> None:
    """etcd writes its database every 100 ms, so usually only its log has this write."""
    script = (
        f"{etcdcluster.ENV}pid=$(systemctl show -P MainPID etcd)\n"
        f'etcdctl --command-timeout=15s put {key} lost && kill -STOP "$pid"'
    )
    lab.exec(name, ["sh", "-c", script])
    lab.kill(name)


def diverge(lab: Lab, report: Report) -> None:
    """etcd compares the members' data at a start only once it has written a raft snapshot."""
    etcdcluster.wait_for_write(lab, A, "value", RIGHT, PATIENCE_SECONDS)
    # The start guard would notice a wrong value in the last write.
    etcdcluster.wait_for_write(lab, B, "last", "1", PATIENCE_SECONDS)
    database = f"{MEMBER}/snap/db"
    etcdcluster.restart_around(
        lab, B, f"LC_ALL=C sed -i s/{RIGHT}/{WRONG}/ {database}; chown etcd: {database}"
    )
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.wait(partial(writes_until_snapshot, lab), 2 * PATIENCE_SECONDS, "a raft snapshot on c")
    report.expect(etcdcluster.get(lab, B, "value") == WRONG, "b serves a wrong value")


def writes_until_snapshot(lab: Lab) -> bool:
    """Write for a minute. etcdctl's verdict on this machine's speed does not matter."""
    etcdcluster.etcdctl(lab, A, "check", "perf", "--load=m", check=False)
    return ".snap" in lab.exec(C, ["ls", f"{MEMBER}/snap"]).stdout


def is_replaced(lab: Lab, name: Name) -> bool:
    """The command is refused until the other two members have a leader."""
    return lab.exec(name, RECOVER, check=False).returncode in (0, 4)
