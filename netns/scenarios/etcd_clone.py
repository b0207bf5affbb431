"""A copy of a voter's disk boots beside the original.

Every member warns, the copy's etcd never starts, and the copy refuses to leave the mesh in the
original's name. The scenario follows the hint, and detaches the running copy. The cluster is then
healthy again, and the copy joins as a new member.
"""

import json
from functools import partial

from netns.machines.lab import Lab
from netns.network.topology import Mode, Name, names, node, spec
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_clone"
LINK = "5ms,0ms,0%"
MEMBERS = 4

A, B, C, COPY = EVERYONE = names(4)
VOTERS = (A, B, C)
WARNS_SECONDS = 600.0
BESIDE_SECONDS = 420.0
"""How long both machines run: longer than the five minutes for which a moved disk waits."""
CLEAR_SECONDS = 900.0


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, VOTERS)
    lab.exec(B, etcdcluster.TEND)
    etcdcluster.expect_one_cluster(lab, report, VOTERS, "before")
    lab.clone(B, COPY)
    lab.start(COPY)
    warnings_appear(lab, report)
    copy_changes_nothing(lab, report)
    hint_is_followed(lab, report)
    copy_joins(lab, report)


def warnings_appear(lab: Lab, report: Report) -> None:
    """Wait for the alerts in the journals, because `status` would move the tunnel's sessions."""
    waited = 0.0
    for name in VOTERS:
        waited += lab.wait(partial(has_alerted, lab, name), WARNS_SECONDS, f"{name} to alert")
        report.note(f"{name} has alerted, {waited:.0f} s after the copy booted")
    keys = 0

    def has_run_long() -> bool:
        nonlocal keys
        keys += etcdcluster.put(lab, A, f"beside-{keys}", "kept")
        uptime = lab.exec(COPY, ["ps", "-o", "etimes=", "-p", "1"]).stdout
        return int(uptime) > BESIDE_SECONDS

    lab.wait(has_run_long, 2 * BESIDE_SECONDS, "both machines to run side by side")
    report.expect(keys > 0, f"the cluster accepted {keys} writes while both machines ran")
    for name in EVERYONE:
        report.expect("clone" in hints(lab, name), f"status on {name} warns")
    hint = hints(lab, COPY)["etcd-down"]
    report.expect("shut down this machine" in hint, f"the hint on the copy: {hint}")
    started = lab.journal(COPY, "-u", "etcd", "-b", "-o", "cat")
    report.expect("etcd may start" not in started, "the copy's etcd never started")
    report.expect("panic" not in lab.journal(B, "-u", "etcd"), "b's etcd did not panic")


def copy_changes_nothing(lab: Lab, report: Report) -> None:
    for name, words in ((COPY, ["leave", "--yes"]), (COPY, ["invite"]), (B, ["leave", "--yes"])):
        done = lab.exec(name, ["keel", "mesh", *words, "--json"], check=False)
        rule = json.loads(done.stdout).get("rule")
        report.expect(rule == "machine-copied", f"{name} refuses `{words[0]}` with {rule}")


def hint_is_followed(lab: Lab, report: Report) -> None:
    report.note(f"the hint: {hints(lab, A)['clone']}")
    done = lab.exec(COPY, ["keel", "mesh", "leave", "--copy", "--yes"])
    report.note(f"{done.stdout}{done.stderr}".strip())
    etcdcluster.wait_for_voters(lab, VOTERS)
    etcdcluster.expect_one_cluster(lab, report, VOTERS, "after")
    report.expect(etcdcluster.get(lab, B, "beside-0") == "kept", "the original has caught up")
    waited = 0.0
    for name in VOTERS:
        waited += lab.wait(
            partial(is_healthy, lab, name), CLEAR_SECONDS, f"{name}'s warning to clear"
        )
    report.note(f"all warnings are cleared after {waited:.0f} s")


def copy_joins(lab: Lab, report: Report) -> None:
    lab.put(COPY, "/etc/keel/spec.yaml", spec(node(COPY), Mode.CLOUD_ADVANCED))
    mesh.join(lab, COPY, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "four")


def has_alerted(lab: Lab, name: Name) -> bool:
    return "(clone)" in lab.journal(name, "-u", "keel-*")


def hints(lab: Lab, name: Name) -> dict[str, str]:
    return {one["code"]: one["remedy"] for one in mesh.status(lab, name)["warnings"]}


def is_healthy(lab: Lab, name: Name) -> bool:
    return hints(lab, name).keys() <= {"signer-unexported"}
