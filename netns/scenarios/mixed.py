"""A mesh of the previous release is upgraded member by member while a client writes. During the
upgrade, members of both releases exchange rosters and maintain the cluster. A new node of each
release joins through a member of the other release and copies its settings, and the two meet
through a relay. No acknowledged write is lost. Afterwards the old recovery key is still valid, and
opens a copy that the previous release encrypted."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from netns import inside
from netns.images.image import say
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, keptstate, mesh, replacing
from netns.steps.releases import upgrade
from netns.steps.tunnels import Tunnels
from netns.steps.writer import Writer

NAME = "mixed"
LINK = "5ms,0ms,0%"
IMAGE = "released"
MEMBERS = 7

A, B, C, D, RECEIVER, F, G = names(7)
"""The first three are the saved mesh, and a is its signer. A new d, which has no etcd, takes the
place of the saved one. e never joins."""
EVERYONE = (A, B, C, D, F, G)
VOTERS = (A, B, C, F, G)
NAT = {F: Nat.RANDOM, G: Nat.RANDOM}
WEBHOOK_PORT = 8099
COPIES = "/srv/copies"
ETCD_VARIABLES = "cat /proc/$(systemctl show -P MainPID etcd)/environ"
PASSES = (("keel", "mesh", "sync"), ("keel", "mesh", "etcd", "tend"))


def run(lab: Lab, report: Report) -> None:
    receive_alerts(lab)
    keptstate.PREVIOUS.restore(lab, report)
    replacing.bring_key(lab, A, keptstate.PREVIOUS.read("elsewhere/recovery.key").decode())
    lab.exec(A, ["keel", "mesh", "remove", D, "--key", replacing.KEY_FILE])
    lab.wait(partial(succeeds, lab, B, PASSES[0]), PATIENCE_SECONDS, "b to have the removal")
    token = mesh.invite(lab, B)
    lab.exec(D, [*mesh.JOIN, "--no-etcd"], input=f"{token}\n", timeout=mesh.JOIN_SECONDS)
    writer = Writer(lab, B)
    upgrade(lab, report, C, F)
    join_through(lab, report, F, A)
    join_through(lab, report, G, C)
    Tunnels(lab, EVERYONE).expect_all_pairs(report, (F, G))
    expect_healthy(lab, report)
    upgrade(lab, report, A)
    upgrade(lab, report, B, D, G)
    apply_settings(lab, report)
    expect_healthy(lab, report)
    for name in VOTERS:
        keptstate.PREVIOUS.expect_keys(lab, report, name)
    writer.judge(report, VOTERS)
    keptstate.PREVIOUS.restore_copy(lab, report, C)


def apply_settings(lab: Lab, report: Report) -> None:
    """Give each voter's etcd the new release's settings, as docs/upkeep.md describes."""
    for name in VOTERS:
        applies = partial(succeeds, lab, name, ("keel", "spec", "apply"))
        lab.wait(applies, PATIENCE_SECONDS, f"{name} to apply its spec")
        matches = partial(succeeds, lab, name, ("keel", "diff"))
        lab.wait(matches, PATIENCE_SECONDS, f"etcd on {name} to run with the new settings")
        variables = lab.exec(name, ["sh", "-c", ETCD_VARIABLES]).stdout
        report.expect("WARNING_APPLY" in variables, f"etcd on {name} logs fewer slow requests")


def receive_alerts(lab: Lab) -> None:
    """Serve the webhook of the saved specs. A channel that fails would cause a warning."""
    lab.put(RECEIVER, "/root/webhook.py", (Path(inside.__file__).parent / "webhook.py").read_text())
    server = ["python3", "/root/webhook.py", str(WEBHOOK_PORT), "/root/alerts"]
    lab.exec(RECEIVER, ["systemd-run", "--quiet", *server])


def join_through(lab: Lab, report: Report, name: Name, through: Name) -> None:
    lab.exec(name, ["mkdir", COPIES])
    token = mesh.invite(lab, through)
    lab.exec(name, [*mesh.JOIN, "--copy-settings"], input=f"{token}\n", timeout=mesh.JOIN_SECONDS)
    spec = lab.exec(name, ["cat", "/etc/keel/spec.yaml"]).stdout
    report.expect(COPIES in spec, f"{name} has copied the settings of {through}")
    etcdcluster.wait_for_voters(lab, (name,))
    report.note(f"{name} joined through {through}, of the other release, and is a voter")


def expect_healthy(lab: Lab, report: Report) -> None:
    """Wait until every member sees the same mesh and has no warning, and the voters serve."""
    took = lab.wait(partial(all_is_well, lab), PATIENCE_SECONDS, "all members to be healthy")
    report.note(f"all members have the same roster and no warning after {took:.0f} s")


def all_is_well(lab: Lab) -> bool:
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(run_passes, lab), EVERYONE))
        found = list(pool.map(partial(mesh.status, lab), EVERYONE))
    same = len({one["mesh"]["digest"] for one in found}) == 1
    well = [mesh.is_whole(one, EVERYONE) for one in found]
    well += [mesh.has_cluster(one) for one in found if one["self"]["name"] in VOTERS]
    return same and all(well) and not any(one["warnings"] for one in found)


def run_passes(lab: Lab, name: Name) -> None:
    """Retry a sync and a tend until each succeeds. A timer's pass may hold the lock."""
    for argv in PASSES:
        lab.wait(partial(succeeds, lab, name, argv), PATIENCE_SECONDS, f"{argv[-1]} on {name}")


def succeeds(lab: Lab, name: Name, argv: Sequence[str]) -> bool:
    done = lab.exec(name, argv, check=False)
    if done.returncode != 0:
        say(f"{name}: {' '.join(argv)}: exit {done.returncode}: {done.stderr.strip()}")
    return done.returncode == 0
