"""Renews the certificates of a cluster that was created three weeks ago, by keel's clock.

The first pass at the current time renews the certificates and the CRL. etcd uses them without a
restart, and refuses no connection. A member whose etcd reads other files reports a failure.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path

from netns import clock, inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_renew"
LINK = "5ms,0ms,0%"

EVERYONE = names(3)
A, B, C = EVERYONE
AGO = "-22d"
"""A 30-day certificate is renewed when ten days are left, or up to thirty hours later."""
HANDSHAKES = (Path(inside.__file__).parent / "handshakes.py").read_text()
TRUST, STOP = "/etc/etcd/keel/trust.pem", "/run/handshakes-stop"
CLIENT = "/var/lib/keel/etcd/leaf/1/client.pem"
SOME = 100
OTHER = "/etc/etcd/other.pem"
OTHER_ENV, OTHER_DROP_IN = "/etc/etcd/other.env", "/etc/systemd/system/etcd.service.d/90-other.conf"
PASS_SECONDS = PATIENCE_SECONDS


def run(lab: Lab, report: Report) -> None:
    created_long_ago(lab, report)
    use_other_certificate(lab)
    before = {name: served(lab, name, 2380) for name in EVERYONE}
    crl = crl_number(lab, A)
    pids = {name: main_pid(lab, name) for name in (A, C)}
    argv = ["python3", "-c", HANDSHAKES, TRUST, CLIENT, STOP]
    running = lab.popen(A, argv)
    assert running.stdout
    running.stdout.readline()
    for name in EVERYONE:
        clock.restore(lab, name)
        lab.exec(name, ["systemctl", "restart", "keel-channel.service"])
    report.note("keel's clock shows the current time")
    for name in (A, C):
        renewed(lab, report, name, before[name])
    not_served(lab, report, before[B])
    lab.wait(lambda: crl_number(lab, C) > crl, PASS_SECONDS, "c to have a newer CRL")
    report.note(f"the signer signed CRL {crl_number(lab, C)}, and c has it; before: {crl}")
    lab.exec(A, ["touch", STOP])
    document = json.loads(running.communicate(timeout=PATIENCE_SECONDS)[0])
    fine = not document["failures"] and document["made"] > SOME
    report.expect(fine, f"handshakes with a's etcd during the renewal: {document}")
    after = {name: main_pid(lab, name) for name in (A, C)}
    report.expect(after == pids, f"no etcd was restarted: {after}")
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "renewed")
    etcdcluster.wait_for_write(lab, B, "restarted", "1", PATIENCE_SECONDS)
    report.note("b's etcd accepts a write after its restart with the new certificate")


def use_other_certificate(lab: Lab) -> None:
    """Install a drop-in that makes b's etcd read a copy of its certificate."""
    lab.exec(B, ["cp", "--preserve=all", "/etc/etcd/keel/member.pem", OTHER])
    files = [f"ETCD_{side}{what}_FILE" for side in ("", "PEER_") for what in ("CERT", "KEY")]
    lab.put(B, OTHER_ENV, "".join(f"{name}={OTHER}\n" for name in files))
    lab.put(B, OTHER_DROP_IN, f"[Service]\nEnvironmentFile={OTHER_ENV}\n")
    clock.shift_guard(lab, B, AGO)
    restart(lab)


def restart(lab: Lab) -> None:
    lab.exec(B, ["systemctl", "daemon-reload"])
    lab.exec(B, ["systemctl", "restart", "etcd.service"])
    etcdcluster.wait_for_voters(lab, (B,))


def not_served(lab: Lab, report: Report, before: tuple[str, str]) -> None:
    """A renewed certificate that etcd does not use is a failure until etcd reads keel's files."""
    shows = partial(after_a_pass, lab, B, lambda: "renewal-not-served" in failures(lab))
    lab.wait(shows, PASS_SECONDS, "b's failure to show")
    report.expect(served(lab, B, 2380) == before, "b reports that etcd uses the old certificate")
    lab.exec(B, ["rm", OTHER_DROP_IN])
    restart(lab)
    renewed(lab, report, B, before)
    cleared = partial(after_a_pass, lab, B, lambda: "renewal-not-served" not in failures(lab))
    lab.wait(cleared, PASS_SECONDS, "b's failure to clear")
    report.note("b's failure is cleared")


def failures(lab: Lab) -> list[str]:
    return [str(one["code"]) for one in mesh.status(lab, B)["etcd"]["failures"]]


def created_long_ago(lab: Lab, report: Report) -> None:
    """Bootstrap with keel's clock shifted back. etcd and WireGuard keep the machine's clock."""
    for name in EVERYONE:
        clock.older_keel(lab, name)
        clock.shift(lab, name, AGO)
    mesh.create_earlier(lab, A, AGO)
    for name in (B, C):
        token = lab.exec(A, clock.shifted(["keel", "mesh", "invite"], AGO)).stdout.strip()
        done = mesh.try_join(lab, name, token, clock=AGO)
        report.expect(done.exit == 0, f"{name}: {done}")
    etcdcluster.wait_for_voters(lab, EVERYONE)


def renewed(lab: Lab, report: Report, name: Name, before: tuple[str, str]) -> None:
    """The timer's pass renews the certificate, and etcd serves it."""
    another = partial(after_a_pass, lab, name, lambda: served(lab, name, 2380) != before)
    lab.wait(another, PASS_SECONDS, f"{name}'s etcd to serve a new certificate")
    peer = served(lab, name, 2380)
    fresh = peer[0] != before[0] and peer[1] != before[1]
    report.expect(fresh, f"{name}'s etcd serves a new serial and a new key: {peer[0]}")
    held = mesh.status(lab, name)["etcd"]["certificates"]
    (serial,) = (one["serial"] for one in held if one["kind"] == "member")
    same = int(serial, 16) == int(peer[0], 16)
    report.expect(same, f"{name}: status shows the same serial")


def after_a_pass(lab: Lab, name: Name, holds: Callable[[], bool]) -> bool:
    """Check the condition after a pass.

    `systemctl start` may only wait for a pass that began too early, so the callers poll.
    """
    lab.exec(name, ["systemctl", "start", "keel-mesh-etcd.service"])
    return holds()


def served(lab: Lab, name: Name, port: int) -> tuple[str, str]:
    """Serial and public key of the certificate that etcd shows on a port."""
    where = etcdcluster.address(lab, name)
    script = (
        f"openssl s_client -connect '[{where}]:{port}' -cert {CLIENT} </dev/null 2>/dev/null"
        " | openssl x509 -noout -serial -pubkey"
    )
    serial, _, key = lab.exec(name, ["sh", "-c", script]).stdout.partition("\n")
    return serial.removeprefix("serial="), key


def crl_number(lab: Lab, name: Name) -> int:
    return int(mesh.status(lab, name)["etcd"]["crl"]["number"])


def main_pid(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["systemctl", "show", "-P", "MainPID", "etcd.service"]).stdout.strip()
