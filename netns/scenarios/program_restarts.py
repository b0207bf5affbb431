"""HAProxy passes clients to etcd on three members, and keel restarts it when its files change.

A client of the three proxies is served throughout a renewal on all members and a whole rotation.
One proxy takes 35 s to start. Two more programs have no --run command, and keep their first roots.
The plan names them, and the status names their members until they are restarted. A port scan causes
no warning. A mistyped command fails when it is tried.

A bad file on all members ends one proxy. The others keep running, also after that member's reboot.
"""

from __future__ import annotations

import time
from functools import partial
from itertools import pairwise

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS, SHORT_PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh

NAME = "program_restarts"
LINK = "5ms,0ms,0%"
IMAGE = "database"
JOINED = True

A, B, C = EVERYONE = names(3)
CREDENTIALS = ("keel", "mesh", "etcd", "credentials")
RESTART = "systemctl try-restart proxy"
START_SECONDS = {A: 35, B: 3, C: 3}
FAILED = "credential-command"
PORT = 23790
TLS = "--cacert={0}/ca.pem --cert={0}/cert.pem --key={0}/key.pem"
PROXY = """\
[Service]
WorkingDirectory=/etc/keel/credentials/proxy
RuntimeDirectory=proxy
ExecStartPre=/bin/sleep {seconds}
ExecStartPre=/bin/sh -c 'cat cert.pem key.pem >/run/proxy/client.pem'
ExecStart=/usr/sbin/haproxy -db -f /etc/proxy.cfg
"""
CONFIG = f"""\
listen etcd
  bind :::{PORT}
  timeout connect 5s
  timeout client 1m
  timeout server 1m
  server local ::1:2379 ssl alpn h2 ca-file ca.pem crt /run/proxy/client.pem
"""
CLIENT = """\
while sleep 0.5; do
  etcdctl --endpoints="$1" --command-timeout=3s put served yes && date +%s.%N >>/run/served
done
"""
STALE = "/etc/keel/credentials/stale"
WITH_GO = f"exec etcdctl --endpoints='https://[::1]:2379' {TLS.format(STALE)} watch served"
WITH_OPENSSL = f"""\
import ssl, time, urllib.request
context = ssl.create_default_context(cafile="{STALE}/ca.pem")
context.load_cert_chain("{STALE}/cert.pem", "{STALE}/key.pem")
while not time.sleep(5):
    try:
        urllib.request.urlopen("https://[::1]:2379/version", context=context, timeout=5).close()
    except OSError as error:
        print(error)
"""
SCAN = """\
while sleep 5; do
  echo 'GET / HTTP/1.0' >/dev/tcp/::1/2379
  openssl s_client -connect '[::1]:2379' </dev/null
done
"""


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    start_programs(lab)
    try_commands(lab, report)
    proxies = ",".join(f"http://{name}.keel:{PORT}" for name in EVERYONE)
    serve(lab, C, "client", "sh", "-c", CLIENT, "client", proxies)
    has_served = partial(lab.exec, C, ["test", "-s", "/run/served"], check=False)
    lab.wait(lambda: has_served().returncode == 0, SHORT_PATIENCE_SECONDS, "the first write")
    begun = time.time()
    renew_everywhere(lab)
    rotate(lab, report)
    expect_served(lab, report, begun)
    restart_stale(lab, report)
    bad_file(lab, report)


def serve(lab: Lab, name: Name, unit: str, *argv: str) -> None:
    lab.exec(name, ["systemd-run", f"--unit={unit}", "--expand-environment=no", *argv])


def start_programs(lab: Lab) -> None:
    for name in EVERYONE:
        lab.exec(name, [*CREDENTIALS, "proxy", "--owner", "root", "--run", RESTART])
        lab.put(
            name, "/etc/systemd/system/proxy.service", PROXY.format(seconds=START_SECONDS[name])
        )
        lab.put(name, "/etc/proxy.cfg", CONFIG)
        lab.exec(name, ["systemctl", "start", "proxy"])
    for name, argv in {B: ("sh", "-c", WITH_GO), C: ("python3", "-c", WITH_OPENSSL)}.items():
        lab.exec(name, [*CREDENTIALS, "stale", "--owner", "root"])
        serve(lab, name, "stale", *argv)
    serve(lab, A, "scan", "bash", "-c", SCAN)


def try_commands(lab: Lab, report: Report) -> None:
    typo = lab.exec(B, [*CREDENTIALS, "proxy", "--run", "systemctl try-restart porxy"], check=False)
    said = " ".join(typo.stderr.split())
    report.expect(typo.returncode != 0, f"a mistyped unit fails at once: {said}")
    output = partial(lab.journal, B, "-u", "keel-credential-proxy")
    what = "the journal of the hint to have the error"
    lab.wait(lambda: "porxy.service not found" in output(), SHORT_PATIENCE_SECONDS, what)
    lab.exec(B, [*CREDENTIALS, "proxy", "--run", RESTART])
    report.expect(RESTART in lab.exec(B, CREDENTIALS).stdout, "the list shows the command")


def renew_everywhere(lab: Lab) -> None:
    """A lost key causes a renewal."""
    before = {name: len(outages(lab, name)) for name in EVERYONE}
    for name in EVERYONE:
        lab.exec(name, ["rm", "/var/lib/keel/etcd/credentials/proxy/key.pem"])
    for name in EVERYONE:
        lab.exec(name, ["systemctl", "start", "--no-block", "keel-mesh-etcd.service"])

    def has_restarted(name: Name) -> bool:
        return len(outages(lab, name)) > before[name]

    for name in EVERYONE:
        lab.wait(partial(has_restarted, name), 2 * PATIENCE_SECONDS, f"the restart on {name}")


def rotate(lab: Lab, report: Report) -> None:
    plan = " ".join(lab.exec(A, ["keel", "mesh", "etcd", "rotate-ca"]).stdout.split())
    is_named = "command of proxy on a, b, c" in plan and "restart stale on b, c" in plan
    report.expect(is_named, f"the plan names both kinds of program: {plan}")
    begun = time.monotonic()
    for step, *options in (("start",), ("drop-old", "--yes")):
        if options:
            expect_question(lab, report)
        argv = ["keel", "mesh", "etcd", "rotate-ca", step, "--follow", *options]
        said = lab.exec(A, argv, timeout=3 * PATIENCE_SECONDS).stderr
        report.expect("proxy has its turn on a" in said, f"{step} names the slow command")
    report.note(f"the rotation took {time.monotonic() - begun:.0f} s")


def expect_question(lab: Lab, report: Report) -> None:
    """etcd is refusing the programs without a command."""
    argv = ["keel", "mesh", "etcd", "rotate-ca", "drop-old"]

    def is_named() -> bool:
        return "etcd is refusing a client on c" in lab.exec(A, [*argv, "--dry-run"]).stderr

    lab.wait(is_named, PATIENCE_SECONDS, "the dry run to name the client")
    done = lab.exec(A, argv, check=False)
    report.expect(done.returncode == 3, f"drop-old changes nothing: {done.stderr}")


def outages(lab: Lab, name: Name) -> list[tuple[float, float]]:
    """Return when each finished restart of the proxy began and ended."""
    lines = lab.journal(name, "-u", "proxy", "-t", "systemd", "-o", "short-unix").splitlines()
    stops = [float(line.split()[0]) for line in lines if "Stopping proxy" in line]
    starts = [float(line.split()[0]) for line in lines if "Started proxy" in line]
    return list(zip(stops, starts[1:], strict=False))


def expect_served(lab: Lab, report: Report, begun: float) -> None:
    restarts = sorted(one for name in EVERYONE for one in outages(lab, name) if one[0] > begun)
    report.expect(len(restarts) == 12, f"keel ran {len(restarts)} restarts: 4 on each member")
    between = min(later[0] - earlier[1] for earlier, later in pairwise(restarts))
    report.expect(between > 0, f"at least {between:.0f} s lay between two restarts")
    times = [*map(float, lab.exec(C, ["cat", "/run/served"]).stdout.split()), time.time()]
    pause = max(late - early for early, late in pairwise(times))
    report.expect(pause < START_SECONDS[A], f"the client's longest pause was {pause:.1f} s")


def restart_stale(lab: Lab, report: Report) -> None:
    warnings = [hints.expect_raised(lab, report, name, "client-refused") for name in (B, C)]
    is_scanned = "didn't provide a certificate" in lab.journal(A, "-u", "etcd")
    report.expect(is_scanned and not hints.codes(lab, A), "a was scanned, and has no warning")
    for name in (B, C):
        lab.exec(name, [*CREDENTIALS, "stale", "--run", "systemctl restart stale"])
    for warning in warnings:
        warning.expect_cleared()


def bad_file(lab: Lab, report: Report) -> None:
    """b is first, and its command notices that the proxy has not come back."""
    checked = "systemctl restart proxy && sleep 5 && systemctl is-active proxy"
    lab.exec(B, [*CREDENTIALS, "proxy", "--owner", "root", "--run", checked])
    before = proxy_processes(lab)
    for name in EVERYONE:
        lab.put(name, "/etc/proxy.cfg", "nonsense\n")
    for name in (B, A, C):
        lab.exec(name, ["rm", "/var/lib/keel/etcd/credentials/proxy/key.pem"])
        expect_failure(lab, report, name)
    lab.exec(B, ["systemctl", "mask", "keel-mesh-etcd.service"])  # b must not just fail again.
    lab.kill(B)
    lab.start(B)
    mesh.wait_until_whole(lab, EVERYONE)
    for name in (A, C):
        expect_failure(lab, report, name)
    report.expect(proxy_processes(lab) == before, "the proxies on a and c have kept running")
    lab.exec(B, ["systemctl", "unmask", "keel-mesh-etcd.service"])
    for name in EVERYONE:
        lab.put(name, "/etc/proxy.cfg", CONFIG)
    lab.exec(B, [*CREDENTIALS, "proxy", "--revoke"])

    def has_continued() -> bool:
        warnings = [failures(lab, name) for name in EVERYONE]
        return not any(warnings) and not proxy_processes(lab) & before

    lab.wait(has_continued, PATIENCE_SECONDS, "a and c to restart their proxies")
    report.note("b has given the proxy up, and a and c have continued")


def proxy_processes(lab: Lab) -> set[tuple[Name, str]]:
    argv = ["systemctl", "show", "-P", "InvocationID", "proxy"]
    return {(name, lab.exec(name, argv).stdout) for name in (A, C)}


def failures(lab: Lab, name: Name) -> list[str]:
    """Run a pass, and return the warnings about commands with their hints."""
    lab.exec(name, ["keel", "mesh", "etcd", "tend"], check=False)
    found = mesh.status(lab, name)["warnings"]
    return [f"{one['text']}: {one['remedy']}" for one in found if one["code"] == FAILED]


def expect_failure(lab: Lab, report: Report, name: Name) -> None:
    lab.wait(lambda: bool(failures(lab, name)), PATIENCE_SECONDS, f"{name} to report the failure")
    (text,) = failures(lab, name)
    what = "Other members wait" if name == B else "has failed on b"
    report.expect(what in text and "proxy --revoke`" in text, f"{name}: {text}")
