"""etcd rejects strangers, and keel rejects unsafe changes to etcd's unit.

etcd rejects a client by its certificate, its TLS version or its source address. A local process
that cannot read root's files can neither read nor write keys. keel does not start etcd with a
changed unit, and warns about an etcd that was started without the guard.
"""

import json
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_refusals"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)
A, B, C = EVERYONE
STRANGERS = Path(inside.__file__).parent / "strangers.py"
SERVED = ("client port: its own client certificate", "peer port: its own member certificate")
NOBODY = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "env", "-i", "sh", "-c"]
LOCAL = "https://[::1]:2379"
WRAPPED = "/etc/systemd/system/etcd.service.d/90-wrapped.conf"


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    strangers(lab, report)
    nobody(lab, report)
    another_program(lab, report)
    without_its_guard(lab, report)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "refusals")


def strangers(lab: Lab, report: Report) -> None:
    address = {name: mesh.status(lab, name)["self"]["address"] for name in EVERYONE}
    argv = ["python3", "-", address[C], address[B]]
    found = json.loads(lab.exec(A, argv, input=STRANGERS.read_text()).stdout)
    for what, outcome in found.items():
        if what in SERVED:
            report.expect(" 200 " in outcome, f"served: {what}: {outcome}")
        else:
            report.expect(outcome.startswith("refused"), f"{what}: {outcome}")


def nobody(lab: Lab, report: Report) -> None:
    """The user nobody on a member cannot read a private key, and has no access without one."""
    etcdcluster.query(lab, C, "put", "secret", "for root alone")
    for path in ("/var/lib/keel/etcd", "/var/lib/keel/mesh", "/etc/etcd/keel"):
        done = lab.exec(C, [*NOBODY, f"ls {path}"], check=False)
        report.expect(done.returncode != 0, f"c: the user nobody cannot list {path}")
    address = mesh.status(lab, C)["self"]["address"]
    for endpoint in (LOCAL, f"https://[{address}]:2379"):
        for words in ("get secret", "put secret stolen"):
            ask = f"etcdctl --endpoints={endpoint} --insecure-skip-tls-verify"
            done = lab.exec(C, [*NOBODY, f"{ask} --command-timeout=2s {words}"], check=False)
            refused = done.returncode != 0 and "root alone" not in done.stdout
            report.expect(refused, f"c: {endpoint} rejects `{words}` from the user nobody")
    plain = "curl -s -o /dev/null -w '%{http_code}' -d '{}' http://[::1]:2381/v3/kv/range"
    code = lab.exec(C, [*NOBODY, plain], check=False).stdout
    report.expect(code == "404", f"c: the metrics' port serves no keys: {code}")
    report.expect(etcdcluster.get(lab, A, "secret") == "for root alone", "nothing was changed")


def another_program(lab: Lab, report: Report) -> None:
    """A drop-in starts etcd through another program. Status warns, and the guard refuses."""
    report.expect(unit_warnings(lab) == [], "b: no warning about etcd.service")
    lab.put(B, WRAPPED, "[Service]\nExecStart=\nExecStart=/usr/bin/env /usr/bin/etcd\n")
    lab.exec(B, ["systemctl", "daemon-reload"])
    report.expect(unit_warnings(lab) == ["etcd-unit-changed"], "b: status reports the changed unit")
    started = lab.exec(B, ["systemctl", "restart", "etcd.service"], check=False)
    report.expect(started.returncode != 0, "b: the guard refuses the start")
    lab.exec(B, ["systemctl", "reset-failed", "etcd.service"])
    lab.exec(B, ["systemctl", "stop", "etcd.service"])
    tend(lab)
    state = lab.exec(B, ["systemctl", "is-active", "etcd.service"], check=False).stdout.strip()
    report.expect(state == "inactive", "b: the tend does not start etcd")
    lab.exec(B, ["rm", WRAPPED])
    lab.exec(B, ["systemctl", "daemon-reload"])
    tend(lab)
    etcdcluster.wait_for_voters(lab, (B,))
    report.expect(unit_warnings(lab) == [], "b is a voter again without the drop-in")


def without_its_guard(lab: Lab, report: Report) -> None:
    """After `systemctl revert`, etcd runs with Debian's settings until the operator restarts it."""
    again = "systemctl revert etcd.service; systemctl restart etcd.service"
    # A tend between the two commands would install the drop-in again.
    lab.exec(B, etcdcluster.without_passes("sh", "-euc", again))
    report.expect(unit_warnings(lab) == ["etcd-unguarded"], "b: status reports the unguarded etcd")
    output = tend(lab)
    report.expect("systemctl restart etcd" in output, "b: the tend names the next command")
    report.expect(unit_warnings(lab) == ["etcd-unguarded"], "b: the tend does not restart etcd")
    lab.exec(B, ["systemctl", "restart", "etcd.service"])
    etcdcluster.wait_for_voters(lab, (B,))
    report.expect(unit_warnings(lab) == [], "b is a voter again, and has no warning about the unit")


def tend(lab: Lab) -> str:
    """Run a tend pass on b, and retry while the timer's pass holds the lock."""
    wait = "while keel mesh etcd tend; [ $? = 5 ]; do sleep 1; done"
    done = lab.exec(B, ["sh", "-c", wait], check=False)
    return done.stdout + done.stderr


def unit_warnings(lab: Lab) -> list[str]:
    """b's warnings about a changed or unguarded etcd.service."""
    found = [str(one["code"]) for one in mesh.status(lab, B)["warnings"]]
    return [code for code in found if code in ("etcd-unguarded", "etcd-unit-changed")]
