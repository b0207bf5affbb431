"""The members change `etcd.election_ms` and `etcd.ipv4_loopback` under a writer. The values survive
a reboot, a leader hands over before `rotate-key`, and a taken port does not stop etcd. keel reads
custom settings as systemd does."""

import json
import re
from functools import partial
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import STANDARD, Report
from netns.steps import etcdcluster, etcdoptions, hints, rekeying, unit_settings
from netns.steps.packaging import pid
from netns.steps.writer import Writer

NAME = "etcd_options"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = ALL = names(3)
SHORT_TIMEOUT = "election_ms: 1500"
BOTH = f"{SHORT_TIMEOUT}, ipv4_loopback: on"
OTHER = "other-server"
TAKE_PORT = (
    f"systemd-run --unit={OTHER} python3 -m http.server --bind 127.0.0.1 2379;"
    " until ss -Hltn src 127.0.0.1:2379 | grep -q .; do sleep 0.2; done"
)
CURL = (
    f'{etcdcluster.ENV}exec curl --ipv4 --silent --max-time 20 --cacert "$ETCDCTL_CACERT"'
    ' --cert "$ETCDCTL_CERT" https://localhost:2379/v3/kv/put -d \'{"key": "aXB2NA=="}\''
)


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, ALL)
    writer = Writer(lab, A)
    taken_before_apply(lab, report)
    short_timeout(lab, report)
    reboot(lab, report)
    taken_before_start(lab, report)
    rotate_leader(lab, report)
    in_debians_file(lab, report)
    debians_file_loaded(lab, report)
    writer.judge(report, ALL)
    unit_settings.compare_with_systemd(lab, report, C)
    slow_link(lab, report)


def taken_before_apply(lab: Lab, report: Report) -> None:
    report.expect(not serves_ipv4(lab, B), "by default, etcd does not serve on 127.0.0.1")
    lab.exec(B, ["sh", "-ec", TAKE_PORT])
    before = pid(lab, B, "etcd")
    etcdoptions.write(lab, B, BOTH)
    refusal = keel(lab, B, "spec", "apply")
    report.expect(refusal.get("rule") == "etcd-port-taken", f"apply is refused: {refusal}")
    report.expect(pid(lab, B, "etcd") == before, "etcd was not restarted")
    lab.exec(B, ["systemctl", "stop", OTHER])
    etcdoptions.apply(lab, B)
    lab.wait(partial(serves_ipv4, lab, B), PATIENCE_SECONDS, "a write at localhost over IPv4")
    report.note("a client that verifies the certificate has written at localhost over IPv4")


def in_debians_file(lab: Lab, report: Report) -> None:
    setting, file = "ETCD_MAX_TXN_OPS=256", "/etc/default/etcd"
    packaged = lab.exec(C, ["cat", file]).stdout
    lab.put(C, file, f"{packaged}{setting}\n")
    warning = hints.expect_raised(lab, report, C, "etcd-setting-ignored")
    lab.put(C, file, packaged)
    edit = f"{warning.command('systemctl edit')} --stdin"
    lab.exec(C, ["sh", "-c", edit], input=f"[Service]\nEnvironment={setting}\n")
    warning.type("keel mesh etcd restart")
    warning.expect_cleared()
    variables = lab.exec(C, ["cat", f"/proc/{pid(lab, C, 'etcd')}/environ"]).stdout
    report.expect(setting in variables, "etcd runs with the setting")


def debians_file_loaded(lab: Lab, report: Report) -> None:
    """The file has a flag, which etcd refuses together with keel's variable for that setting."""
    flag = "--experimental-warning-apply-duration=7s"
    lab.put(C, "/etc/default/etcd", f"DAEMON_ARGS={flag}\n")
    warning = hints.expect_raised(lab, report, C, "etcd-setting-ignored")
    edit = ["systemctl", "edit", "etcd", "--stdin"]
    lab.exec(C, edit, input="[Service]\nEnvironmentFile=-/etc/default/%p\n")
    warning.expect_cleared()
    lab.exec(C, etcdcluster.TEND)
    warning.type("keel mesh etcd restart")
    arguments = lab.exec(C, ["cat", f"/proc/{pid(lab, C, 'etcd')}/cmdline"]).stdout
    report.expect(flag in arguments, "etcd runs with the flag of that file")


def short_timeout(lab: Lab, report: Report) -> None:
    mixed = check(lab, A, "election")["detail"]
    expected = "5000 ms on a, 1500 ms on b, 5000 ms on c"
    report.expect(mixed == expected, f"doctor shows the running values: {mixed}")
    etcdcluster.expect_one_cluster(lab, report, ALL, "mixed")
    for name in (A, C):
        etcdoptions.write(lab, name, SHORT_TIMEOUT)
        etcdoptions.apply(lab, name)
    report.expect({timeout(lab, name) for name in ALL} == {"1.5s"}, "every etcd has loaded 1.5 s")


def reboot(lab: Lab, report: Report) -> None:
    with_typo = f"{BOTH}, unknown: 1"
    etcdoptions.write(lab, B, with_typo)
    lab.exec(B, etcdcluster.TEND, check=False)
    lab.reboot(B)
    etcdcluster.wait_for_voters(lab, ALL)
    lab.wait(partial(serves_ipv4, lab, B), PATIENCE_SECONDS, "b to serve on 127.0.0.1")
    report.expect(timeout(lab, B) == "1.5s", "both options survive a broken spec and a reboot")
    etcdoptions.write(lab, B, BOTH)


def taken_before_start(lab: Lab, report: Report) -> None:
    etcdcluster.restart_around(lab, B, TAKE_PORT)
    etcdcluster.wait_for_voters(lab, ALL)
    lab.exec(B, etcdcluster.TEND, check=False)
    report.expect("starts without 127.0.0.1" in lab.journal(B, "-u", "etcd"), "b votes without it")
    report.expect("etcd-port-taken" in findings(lab, B), "doctor reports the taken port")
    names = [row["name"] for row in keel(lab, B, "diff")["differences"]]
    report.expect("etcd.ipv4_loopback" in names, f"the diff shows the setting: {names}")
    lab.exec(B, ["systemctl", "stop", OTHER])
    report.expect("etcd-ipv4-off" in findings(lab, B), "doctor reports the missing address")
    etcdoptions.apply(lab, B)
    lab.wait(partial(serves_ipv4, lab, B), PATIENCE_SECONDS, "b to serve on 127.0.0.1 again")
    report.expect(check(lab, B, "ipv4-loopback")["result"] == "ok", "doctor's hint has worked")


def rotate_leader(lab: Lab, report: Report) -> None:
    lab.exec(C, ["keel", "mesh", "etcd", "leader", C], timeout=PATIENCE_SECONDS)
    leader, term = rekeying.leadership(lab, A)
    with rekeying.new_key(lab, report, C, ALL):
        output = lab.exec(C, rekeying.ROTATE, timeout=PATIENCE_SECONDS).stderr
    report.expect("Transferred the leadership" in output, "c has transferred the leadership")
    new_leader, new_term = rekeying.leadership(lab, A)
    # A busy machine can cause further elections at this timeout, so the terms are only shown.
    report.note(f"the leader {leader:x} of term {term} is now {new_leader:x} of term {new_term}")


def slow_link(lab: Lab, report: Report) -> None:
    lab.set_link(A, STANDARD)
    hint = findings(lab, A).get("election-short", "")
    report.expect(bool(hint), f"doctor warns at a round trip of 250 ms: {hint}")


def serves_ipv4(lab: Lab, name: Name) -> bool:
    return "revision" in lab.exec(name, ["sh", "-c", CURL], check=False).stdout


def timeout(lab: Lab, name: Name) -> str:
    """Return the election timeout that etcd itself has logged at its last start."""
    journal = lab.journal(name, "-u", "etcd", "-o", "cat")
    return str(re.findall(r'"election-timeout":"(.*?)"', journal)[-1])


def keel(lab: Lab, name: Name, *words: str) -> Any:
    done = lab.exec(name, ["keel", *words, "--json"], check=False, timeout=PATIENCE_SECONDS)
    return json.loads(done.stdout)


def check(lab: Lab, name: Name, topic: str) -> Any:
    return next(one for one in keel(lab, name, "mesh", "doctor")["checks"] if one["name"] == topic)


def findings(lab: Lab, name: Name) -> dict[str, str]:
    return {one["code"]: one["remedy"] for one in keel(lab, name, "mesh", "doctor")["findings"]}
