"""Upgrades keel and etcd in a running mesh of a, b and c, whose key `before` is `kept`."""

import json
from functools import partial

from netns.images import image
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, packaging
from netns.steps.packaging import HIGHER_DEBS, active, apt, pid, starts
from netns.steps.repository import APT_SECONDS

A, B, C = names(3)
TUNNEL = "keel-wireguard@keel0.service"
TRIGGERS = (
    "keel-mesh-sync.timer",
    "keel-mesh-etcd.timer",
    "keel-channel.socket",
    "keel-passes.socket",
)


def upgrade_keel(lab: Lab, report: Report) -> None:
    """The upgrade restarts nothing. `keel spec apply` restarts etcd once the others agree."""
    packaging.put_higher_version(lab, A)
    same = partial(matches_spec, lab, A)
    lab.wait(same, PATIENCE_SECONDS, "a to match its spec")
    units = [unit for unit in ("etcd", TUNNEL) if active(lab, A, unit)]
    before = {unit: pid(lab, A, unit) for unit in units}
    apt(lab, A, "install", *HIGHER_DEBS)
    after = {unit: pid(lab, A, unit) for unit in units}
    report.expect("etcd" in units and after == before, f"nothing was restarted: {after}")
    output = lab.journal(A, "-u", "keel-*", "-o", "cat")
    held = "Stopped keel-mesh-etcd.timer" in output and "a bug in keel" not in output
    running = [unit for unit in TRIGGERS if active(lab, A, unit)]
    report.expect(held and running == list(TRIGGERS), "keel's timers paused during the upgrade")
    report.expect(etcdcluster.get(lab, A, "before") == "kept", "the upgraded member serves")
    lab.wait(partial(restarts, lab, A), PATIENCE_SECONDS, "the other voters to agree")
    report.expect(pid(lab, A, "etcd") != before["etcd"], "apply restarted etcd")
    etcdcluster.wait_for_write(lab, A, "restarted", "yes", PATIENCE_SECONDS)
    status, output = keel(lab, A, "spec", "apply")
    idle = status == 0 and output.startswith("Nothing to do.\n")
    report.expect(idle, f"a second apply has nothing to do: {output!r}")


def upgrade_etcd(lab: Lab, report: Report) -> Name:
    """Upgrade etcd on b, or on c if b is the leader. Returns that member."""
    packages = image.layer("newer") / "repo"
    files = [f"/srv/newer/{one.name}" for one in packages.glob("*.deb")]
    for name in (B, C):
        lab.put_tree(name, packages, "/srv/newer")
        before = starts(lab, name)
        done = lab.exec(name, ["keel", "mesh", "etcd", "upgrade", *files, "--json"], check=False)
        document = json.loads(done.stdout)
        if document.get("rule") != "upgrade-leader-last":
            break
    report.expect(done.returncode == 0, f"{name} upgraded etcd: {document}")
    package = lab.exec(name, ["dpkg-query", "-W", "-f=${Version}", "etcd-server"]).stdout
    program = etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]["version"]
    runs = document["runs_package"] == package and package.startswith(f"{program}-")
    report.expect(runs, f"{name} runs etcd {package}")
    others = {A, B, C} - {name}
    report.expect(set(document["next"]) == others, "keel names the members to upgrade next")
    report.expect(starts(lab, name) == before + 1, "etcd was restarted exactly once")
    report.expect(etcdcluster.get(lab, name, "before") == "kept", "the new etcd serves")
    return name


def downgrade_etcd(lab: Lab, name: Name) -> None:
    """Install a's version of etcd again, without a restart."""
    version = lab.exec(A, ["dpkg-query", "-W", "-f=${Version}", "etcd-server"]).stdout
    argv = ["env", "SYSTEMD_OFFLINE=1", "apt-get", "install", "-q", "-y", "--allow-downgrades"]
    lab.exec(name, [*argv, f"etcd-server={version}", f"etcd-client={version}"], timeout=APT_SECONDS)


def restarts(lab: Lab, name: Name) -> bool:
    return "- restart etcd with the new settings\n" in keel(lab, name, "spec", "apply")[1]


def matches_spec(lab: Lab, name: Name) -> bool:
    return keel(lab, name, "diff") == (0, "")


def keel(lab: Lab, name: Name, *argv: str) -> tuple[int, str]:
    """Run keel, and return its exit status and output."""
    done = lab.exec(name, ["keel", *argv], check=False)
    return done.returncode, done.stdout + done.stderr
