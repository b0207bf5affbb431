"""Cuts the power at several points of a bootstrap.

The timers or a repeated command must lead to one cluster that has all earlier writes, even if the
third member returns three hours later. Members that have lost their data must not start etcd.
"""

import base64
import contextlib
import json
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from netns import clock
from netns.machines.appliance import NotRunning
from netns.machines.lab import Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_kills"
LINK = "60ms,5ms,0.5%"

EVERYONE = names(3)
A, B, C = EVERYONE
INVITES = "var/lib/keel/mesh/invites"
BOOTSTRAP_LOG = "var/lib/keel/etcd/formation.json"
CLUSTER = "var/lib/keel/etcd/cluster.json"
RECORD = "var/lib/keel/etcd/record"
MARKER = "var/lib/keel-etcd/marker.json"
DATA, SET_ASIDE = "/var/lib/keel-etcd/data", "/var/lib/keel-etcd.saved"
REMEDY = "restore it and run `keel mesh etcd tend`"
LATER = "+3h"
TWO_HOURS = timedelta(hours=2)
"""A record signed three hours ahead expires later than this, by the machine's clock."""

Judge = Callable[[], bool]


def run(lab: Lab, report: Report) -> None:
    """Every sample begins from the same saved state: two members and an open invite."""
    snapshot = f"{lab.instance}-two"
    mesh.create(lab, A)
    mesh.join(lab, B, mesh.invite(lab, A))
    token = mesh.invite(lab, A)
    lab.save(snapshot)
    try:
        for sample in (
            signer_before_the_record,
            signer_after_the_record,
            two_between_record_and_start,
            third_confirmed_and_dead,
        ):
            if sample is not signer_before_the_record:
                lab.load(snapshot)
            report.note(f"-- {sample.__name__.replace('_', ' ')}")
            sample(lab, report, token)
        wiped(lab, report)
    finally:
        forget_snapshot(snapshot)


def signer_before_the_record(lab: Lab, report: Report, token: str) -> None:
    """The signer goes down with the claim on disk, before it signs a bootstrap attempt."""
    joining = in_background(lab, C, token)
    cut_when(lab, {A: lambda: claimed(lab) and not reserved(lab)})
    report.expect(
        claimed(lab) and not reserved(lab), "the signer is off, with only a claim on disk"
    )
    lab.start(A)
    finish(lab, report, token, joining)


def signer_after_the_record(lab: Lab, report: Report, token: str) -> None:
    """The signer goes down with a bootstrap attempt reserved but not confirmed."""
    joining = in_background(lab, C, token)
    cut_when(lab, {A: partial(reserved, lab)})
    report.expect(reserved(lab), "the signer is off, with a reserved attempt")
    report.expect(not on_disk(lab, A, MARKER), "the signer's etcd has not started")
    lab.start(A)
    finish(lab, report, token, joining)


def two_between_record_and_start(lab: Lab, report: Report, token: str) -> None:
    """The signer, then b, goes down between `starting` and its etcd's first start. The signer
    starts first, so b learns of the bootstrap only once a is back."""
    joining = in_background(lab, C, token)
    cut_when(lab, {A: partial(between, lab, A)})
    report.expect(between(lab, A), "a is off, and has the record but has not started etcd")
    with ThreadPoolExecutor(1) as pool:
        cutting = pool.submit(cut_when, lab, {B: partial(between, lab, B)})
        lab.start(A)
        cutting.result()
    report.expect(between(lab, B), "b is off, and has the record but has not started etcd")
    lab.start(B)
    finish(lab, report, token, joining)


def third_confirmed_and_dead(lab: Lab, report: Report, token: str) -> None:
    """c goes down after its join is confirmed, and before its etcd starts.

    a and b form the cluster and serve at once. c returns three hours later, by keel's clock on all
    members. Its record has expired by then, but the timers add c to the same cluster.
    """
    in_background(lab, C, token)
    cut_when(lab, {C: lambda: confirmed(lab) and not on_disk(lab, C, MARKER)})
    report.expect(not on_disk(lab, C, MARKER), "c is off, confirmed, and has not started etcd")
    etcdcluster.wait_for_voters(lab, (A, B))
    for name in (A, B):
        etcdcluster.wait_for_write(lab, name, f"by-{name}", "without c", PATIENCE_SECONDS)
    report.note("a and b both accept writes")
    before = etcdcluster.cluster(lab, A).identity
    three_hours_pass(lab)
    lab.start(C)
    begun = time.monotonic()
    etcdcluster.wait_for_voters(lab, EVERYONE)
    report.note(f"three hours later: c votes {time.monotonic() - begun:.0f} s after its boot")
    same = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "later").identity == before
    read = [etcdcluster.get(lab, C, f"by-{name}") for name in (A, B)]
    report.expect(same and read == ["without c"] * 2, f"c is in the same cluster, and reads {read}")
    remaining = expires(lab, C) - datetime.now(UTC)
    report.expect(remaining > TWO_HOURS, f"c has a new record, which expires in {remaining}")
    for name in EVERYONE:
        clock.restore(lab, name)
    for name in EVERYONE:
        lab.exec(name, ["systemctl", "restart", "keel-channel.service"])


def three_hours_pass(lab: Lab) -> None:
    """Shift keel's clock on all members. etcd keeps the machine's clock."""
    for name in EVERYONE:
        clock.shift(lab, name, LATER)
        clock.shift_guard(lab, name, LATER)
    for name in (A, B):
        lab.exec(name, ["systemctl", "restart", "keel-channel.service"])
    # If the hours had really passed, a would have compared its clock with b's. Until that
    # comparison, a distrusts its own clock, and c would wait for the five-minute timer.
    lab.exec(A, ["systemctl", "restart", "keel-mesh-sync.service"])


def expires(lab: Lab, name: Name) -> datetime:
    """When the member's bootstrap record expires."""
    payload = json.loads(base64.b64decode(str(document(lab, name, RECORD)["payload"])))
    return datetime.fromisoformat(payload["expires"])


def wiped(lab: Lab, report: Report) -> None:
    """Two of three members lose their data. Their guards refuse to start etcd, and name the remedy.

    When the data is restored, the cluster has all its keys again.
    """
    etcdcluster.wait_for_write(lab, A, "precious", "kept", PATIENCE_SECONDS)
    before = etcdcluster.cluster(lab, A).identity
    for name in (A, B):
        etcdcluster.restart_around(lab, name, f"mv {DATA} {SET_ASIDE}")
    for name in (A, B):
        lab.wait(partial(tend_fails, lab, name), PATIENCE_SECONDS, f"{name}'s tend to fail")
    for name in (A, B):
        lab.wait(partial(refuses, lab, name), PATIENCE_SECONDS, f"{name}'s guard to refuse")
        is_reported = partial(reports_missing_data, lab, name)
        lab.wait(is_reported, PATIENCE_SECONDS, f"{name}'s status to report the missing data")
        report.note(f"{name}: the guard refuses, and status shows the reason")
        report.expect(not on_disk(lab, name, "var/lib/keel-etcd/data/member"), f"{name}: no data")
    write = etcdcluster.etcdctl(lab, C, "put", "lost", "quorum", check=False)
    report.expect(write.returncode != 0, "a write fails, as there is no quorum and no new cluster")
    for name in (A, B):
        restore = f"rm -rf {DATA}; mv {SET_ASIDE} {DATA}"
        lab.exec(name, etcdcluster.without_passes("sh", "-euc", restore))
    etcdcluster.wait_for_voters(lab, EVERYONE)
    same = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "back").identity == before
    kept = etcdcluster.get(lab, C, "precious") == "kept"
    report.expect(same and kept, "with the restored data, the same cluster has its keys again")


def tend_fails(lab: Lab, name: Name) -> bool:
    """Status 4 means that a step failed. Status 5 would mean that another pass is running."""
    return lab.exec(name, ["keel", "mesh", "etcd", "tend"], check=False).returncode == 4


def refuses(lab: Lab, name: Name) -> bool:
    """Whether the guard has logged that the data is missing, and the remedy."""
    argv = ["journalctl", "-u", "etcd.service", "-n", "40", "-o", "cat", "--no-pager"]
    output = lab.exec(name, argv).stdout
    return "its etcd data is missing" in output and REMEDY in output


def reports_missing_data(lab: Lab, name: Name) -> bool:
    failures = mesh.status(lab, name)["etcd"]["failures"]
    return "etcd-data-missing" in [one["code"] for one in failures]


def finish(lab: Lab, report: Report, token: str, joining: "threading.Thread") -> None:
    """Repeat the join if it failed, then wait for the timers to finish the bootstrap."""
    joining.join(PATIENCE_SECONDS)
    if lab.running(C):
        lab.wait(partial(joined, lab, token), PATIENCE_SECONDS, "c to be a member")
    begun = time.monotonic()
    etcdcluster.wait_for_voters(lab, EVERYONE)
    report.note(f"three voters {time.monotonic() - begun:.0f} s later")
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "alive")


def joined(lab: Lab, token: str) -> bool:
    argv = ["keel", "mesh", "join", "--token-file", "-"]
    return lab.exec(C, argv, input=f"{token}\n", check=False).returncode == 0


def in_background(lab: Lab, name: Name, token: str) -> threading.Thread:
    """Run the join in a thread.

    A join that fails before its claim is repeated. Otherwise the moment of the cut would not come.
    """
    argv = ["keel", "mesh", "join", "--token-file", "-"]

    def ask() -> None:
        with contextlib.suppress(NotRunning):
            while lab.exec(name, argv, input=f"{token}\n", check=False).returncode != 0:
                if not unclaimed(lab):
                    return

    thread = threading.Thread(target=ask, daemon=True)
    thread.start()
    return thread


def cut_when(lab: Lab, moments: dict[Name, Judge]) -> None:
    """Cut each member's power when its condition holds. Raises TimeoutError if one never holds."""
    machines = {name: lab.machine(name) for name in moments}
    left = dict(moments)
    deadline = time.monotonic() + PATIENCE_SECONDS
    while left:
        for name, judge in list(left.items()):
            if judge():
                machines[name].cut_power()
                del left[name]
        if time.monotonic() > deadline:
            raise TimeoutError(f"the moment did not come on {', '.join(left)}")
        time.sleep(0.002)


def on_disk(lab: Lab, name: Name, path: str) -> bool:
    return disk(lab, name, path).exists()


def disk(lab: Lab, name: Name, path: str) -> Path:
    return lab.machine(name).disk / "upper" / path


def document(lab: Lab, name: Name, path: str) -> dict[str, object]:
    """Return a state file, or {} if it is missing. keel replaces these files atomically."""
    try:
        found: dict[str, object] = json.loads(disk(lab, name, path).read_bytes())
    except FileNotFoundError:
        return {}
    return found


def claimed(lab: Lab) -> bool:
    """Whether the last invite was claimed and not confirmed yet."""
    return "claimed" in phases(lab)


def unclaimed(lab: Lab) -> bool:
    """Whether the last invite is still unused."""
    return "unused" in phases(lab)


def phases(lab: Lab) -> list[str]:
    """The phases of all invites on a."""
    found = disk(lab, A, INVITES).glob("*.json")
    return [json.loads(path.read_bytes())["phase"] for path in found]


def formations(lab: Lab) -> list[dict[str, object]]:
    found = document(lab, A, BOOTSTRAP_LOG).get("formations", [])
    return found if isinstance(found, list) else []


def reserved(lab: Lab) -> bool:
    return bool(formations(lab))


def confirmed(lab: Lab) -> bool:
    return any(one["confirmed"] for one in formations(lab))


def between(lab: Lab, name: Name) -> bool:
    """Whether the member has a cluster record, and has not started etcd yet."""
    has_record = document(lab, name, CLUSTER).get("stage") == "starting"
    return has_record and not on_disk(lab, name, MARKER)
