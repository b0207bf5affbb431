"""A running member's packages are upgraded. The upgrade restarts neither etcd nor the tunnel. `keel
spec apply` restarts etcd once the other voters agree. Then a member gets a newer etcd."""

import json
import tempfile
from functools import partial
from pathlib import Path

from netns.images import image
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.scenarios.packages import active, apt, pid, raised
from netns.steps import etcdcluster

NAME = "upgrade"
LINK = "5ms,0ms,0%"
LAYERS = ("newer",)
JOINED = True

A, B, C = names(3)
TUNNEL = "keel-wireguard@keel0.service"
TRIGGERS = (
    "keel-mesh-sync.timer",
    "keel-mesh-etcd.timer",
    "keel-channel.socket",
    "keel-passes.socket",
)
DEBS = ("/srv/keel.deb", "/srv/keel-overlay-etcd.deb")


def run(lab: Lab, report: Report) -> None:
    put(lab, A, "before", "kept")
    with tempfile.TemporaryDirectory() as scratch:
        for deb in raised(Path(scratch)):
            lab.put(A, f"/srv/{deb.name}", deb.read_bytes())
    upgrade(lab, report)
    newer_etcd(lab, report)


def upgrade(lab: Lab, report: Report) -> None:
    same = partial(matches_spec, lab, A)
    lab.wait(same, PATIENCE_SECONDS, "a to match its spec")
    report.expect(True, "a matches its spec before the upgrade")
    units = [unit for unit in ("etcd", TUNNEL) if active(lab, A, unit)]
    before = {unit: pid(lab, A, unit) for unit in units}
    apt(lab, A, "install", *DEBS)
    after = {unit: pid(lab, A, unit) for unit in units}
    report.expect("etcd" in units and after == before, f"nothing was restarted: {after}")
    output = lab.journal(A, "-u", "keel-*", "-o", "cat")
    held = "Stopped keel-mesh-etcd.timer" in output and "a bug in keel" not in output
    running = [unit for unit in TRIGGERS if active(lab, A, unit)]
    report.expect(held and running == list(TRIGGERS), "keel's timers paused during the upgrade")
    report.expect(etcdcluster.get(lab, A, "before") == "kept", "the upgraded member serves")
    lab.wait(partial(restarts, lab, A), PATIENCE_SECONDS, "the other voters to agree")
    report.expect(pid(lab, A, "etcd") != before["etcd"], "apply restarted etcd")
    waits(lab, report, A, "a is a voter again")
    status, output = keel(lab, A, "spec", "apply")
    idle = (status, output) == (0, "Nothing to do.\n")
    report.expect(idle, f"a second apply has nothing to do: {output!r}")


def newer_etcd(lab: Lab, report: Report) -> None:
    """Upgrade etcd on b, or on c if b is the leader."""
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


def starts(lab: Lab, name: Name) -> int:
    return lab.journal(name, "-u", "etcd", "-o", "cat").count("etcd may start")


def restarts(lab: Lab, name: Name) -> bool:
    return "- restart etcd with the new settings\n" in keel(lab, name, "spec", "apply")[1]


def waits(lab: Lab, report: Report, name: Name, what: str) -> None:
    took = lab.wait(partial(is_voter, lab, name), PATIENCE_SECONDS, f"{name} to be a voter")
    report.note(f"{what} after {took:.0f} s")


def is_voter(lab: Lab, name: Name) -> bool:
    found = lab.exec(name, ["sh", "-c", ETCDCTL, "sh", "endpoint", "health"], check=False)
    return found.returncode == 0


ETCDCTL = f'set -- --command-timeout=30s "$@"\n{etcdcluster.ETCDCTL}'


def matches_spec(lab: Lab, name: Name) -> bool:
    return keel(lab, name, "diff") == (0, "")


def put(lab: Lab, name: Name, key: str, value: str) -> None:
    etcdcluster.wait_for_write(lab, name, key, value, PATIENCE_SECONDS)


def keel(lab: Lab, name: Name, *argv: str) -> tuple[int, str]:
    """Run keel, and return its exit status and output."""
    done = lab.exec(name, ["keel", *argv], check=False)
    return done.returncode, done.stdout + done.stderr
