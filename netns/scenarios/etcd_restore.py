"""Restores snapshots in a real cluster, and follows the hint of every refusal.

b has joined as a learner. The cases are etcd's history, several kinds of file, an election with
real leases, a value that etcd rejects, a restore that is killed, one during which etcd restarts and
changes its leader, and a quota that is too small.
"""

import json
import re
import shlex
from pathlib import Path
from typing import Any

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, etcdoptions

NAME = "etcd_restore"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)
A, B, C = EVERYONE
REFUSED = 3
RESTORE = ("keel", "mesh", "etcd", "restore")
SNAPSHOTS = "/var/lib/keel/snapshots"
FILL = Path(inside.__file__).parent / "fill_keys.py"
MANY = 10_000
FOREIGN = """\
cd /root
etcd --data-dir=foreign --max-request-bytes=3000000 --listen-peer-urls=http://127.0.0.1:12380 \\
    --listen-client-urls=http://127.0.0.1:12379 --advertise-client-urls=http://127.0.0.1:12379 \\
    >foreign.log 2>&1 &
trap "kill -9 $!" EXIT
export ETCDCTL_ENDPOINTS=http://127.0.0.1:12379 ETCDCTL_COMMAND_TIMEOUT=60s
until etcdctl put from foreign; do sleep 1; done
etcdctl snapshot save plain.db
gzip --keep plain.db
head -c 10000 plain.db >truncated.db
age-keygen -o age.key
age --recipient "$(age-keygen -y age.key)" -o plain.db.age plain.db
head -c 1800000 /dev/zero | tr '\\0' x | etcdctl put large
etcdctl snapshot save large.db
etcdctl del large
etcdctl user add root:for-the-lab
etcdctl user grant-role root root
etcdctl auth enable
etcdctl --user root:for-the-lab snapshot save users.db
"""
"""Creates snapshots with an etcd that keel does not manage, and then kills that etcd."""
KILL_IN_THE_MIDDLE = f"""\
{etcdcluster.ENV}\
keel mesh etcd restore "$1" &
restore=$!
etcdctl watch --rev="$2" many-0000500 -- kill -9 $restore >/dev/null 2>&1 &
wait $restore
kill $!
"""
AFTER_THE_FIRST_WRITE = f"""\
{etcdcluster.ENV}\
set -e
revision() {{ etcdctl get any -w fields | sed -n 's/^"Revision" : //p'; }}
members=$(etcdctl member list | tr -d ' ')
before=$(revision)
keel mesh etcd restore "$1" &
restore=$!
until [ "$(revision)" -gt "$before" ]; do kill -0 $restore; done
"""
RESTART = """\
kill -STOP $restore
systemctl stop --no-block etcd
kill -CONT $restore
systemctl stop etcd
sleep 2
kill -0 $restore
systemctl start etcd
wait $restore
"""
HANDOVERS = """\
export ETCDCTL_ENDPOINTS=$(echo "$members" | cut -d, -f5 | paste -sd,)
for id in $(printf '%s\\n' $members $members $members | cut -d, -f1); do
    kill -0 $restore 2>/dev/null || break
    etcdctl move-leader "$id" || true
done
wait $restore
"""
ON_A_TERMINAL = """\
import os, pty, subprocess, sys
ours, theirs = pty.openpty()
os.write(ours, sys.argv[1].encode() + b"\\n")
sys.exit(subprocess.run(sys.argv[2:], stdin=theirs).returncode)
"""


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.rejoin_as_learner(lab, B)
    etcdcluster.wait_for_write(lab, A, "first", "by a", PATIENCE_SECONDS)
    lab.exec(A, ["sh", "-euc", FOREIGN])
    history(lab, report)
    files(lab, report)
    terminal(lab, report)
    leases(lab, report)
    killed(lab, report)
    disturbed(lab, report)
    large_value(lab, report)
    small_quota(lab, report)


def history(lab: Lab, report: Report) -> None:
    """Three of six deleted keys are newer than the only snapshot, which a has."""
    fill(lab, "/app/old-", 3, 10)
    snapshot(lab)
    fill(lab, "/app/new-", 3, 10)
    etcdcluster.query(lab, A, "del", "/app/", "--prefix")
    command = [*RESTORE, "--deleted", "--prefix", "/app/"]
    lab.exec(B, command)
    report.expect(count(lab, "/app/") == 6, f"`{shlex.join(command)}` on b recreates six keys")

    etcdcluster.query(lab, A, "put", "/app/old-0000001", "bad")
    listing = lab.exec(C, [*RESTORE, "--prefix", "/app/"], check=False).stderr
    revision = re.findall(r"revision (\d+): wrote /app/old-0000001\n", listing)[-1]
    lab.exec(C, [*RESTORE, "--prefix", "/app/", "--before", revision])
    value = etcdcluster.get(lab, A, "/app/old-0000001")
    report.expect(value == "v" * 10, "--before with the listed revision undoes a bad write")

    etcdcluster.query(lab, A, "del", "/app/", "--prefix")
    newest = etcdcluster.query(lab, A, "put", "later", "write")["header"]["revision"]
    etcdcluster.etcdctl(lab, A, "compact", "--physical", str(newest))
    error = json.loads(lab.exec(A, [*command, "--json"], check=False).stdout)
    (step,) = error["next"]
    lab.exec(Name(step["on"]), shlex.split(step["command"].removesuffix(" --dry-run")))
    is_back = (step["on"], count(lab, "/app/")) == (C, 6)
    report.expect(is_back, f"after a compaction, the hint recreates them: {error['summary']}")
    etcdcluster.query(lab, A, "del", "/app/", "--prefix")


def files(lab: Lab, report: Report) -> None:
    bare = "/root/foreign/member/snap/db"
    refused(lab, report, "/root/truncated.db", "is truncated: the file has 10000 of")
    refused(lab, report, bare, "add --without-checksum")
    refused(lab, report, "/root/plain.db.age", "add --key FILE")
    for words in (
        ("/root/plain.db.gz",),
        (bare, "--without-checksum"),
        ("/root/users.db",),
        ("/root/plain.db.age", "--key", "/root/age.key"),
    ):
        etcdcluster.query(lab, A, "put", "from", "keel")
        restore(lab, *words)
        report.expect(etcdcluster.get(lab, C, "from") == "foreign", f"restored {' '.join(words)}")
    left = lab.exec(A, ["ls", "-A", SNAPSHOTS]).stdout.split()
    left = [name for name in left if not re.fullmatch(r"\d{8}T.*|.*\.json|restoring", name)]
    report.expect(not left, f"no decrypted or unpacked file is left: {left}")


def terminal(lab: Lab, report: Report) -> None:
    etcdcluster.query(lab, A, "put", "newer", "kept")
    for answer, status, value in (("n", REFUSED, "kept"), ("y", 0, None)):
        argv = ["python3", "-c", ON_A_TERMINAL, answer, *RESTORE, "/root/plain.db"]
        done = lab.exec(A, argv, check=False)
        listed = "delete the key newer (created after the snapshot)" in done.stderr
        asked = listed and "Continue?" in done.stderr
        result = (asked, done.returncode, etcdcluster.get(lab, B, "newer"))
        report.expect(result == (True, status, value), f"asked on a terminal, answered {answer}")


def leases(lab: Lab, report: Report) -> None:
    """The leader of an election changes after the snapshot."""
    dead = campaign(lab, "dead")
    file = snapshot(lab)
    lab.exec(A, ["systemctl", "kill", "--signal=KILL", "candidate-dead"])
    living = campaign(lab, "living")
    lab.wait(lambda: candidates(lab) == [living], PATIENCE_SECONDS, "the old lease to expire")
    plan = restore(lab, file, "--dry-run")
    steps = [(step["action"], step["subject"]) for step in plan["steps"]]
    report.expect(steps == [("skip", "2 leased keys")], f"the dry run's steps: {steps}")
    restore(lab, file)
    report.expect(candidates(lab) == [living], "the current leader is still the only candidate")
    etcdcluster.query(lab, A, "lease", "revoke", f"{living:x}")
    lab.exec(A, ["systemctl", "stop", "candidate-living"], check=False)
    restore(lab, file, "--leased-keys")
    granted = etcdcluster.query(lab, B, "lease", "timetolive", f"{dead:x}")["granted-ttl"]
    report.expect((candidates(lab), granted) == ([dead], 20), "--leased-keys restores the lease")
    etcdcluster.query(lab, A, "lease", "revoke", f"{dead:x}")


def campaign(lab: Lab, name: str) -> int:
    """Start a program that queues for a lock with a lease of 20 s. Returns the lease."""
    known = candidates(lab)
    lab.put(A, "/root/candidate", f"{etcdcluster.ENV}exec etcdctl lock --ttl=20 leader")
    lab.exec(A, ["systemd-run", f"--unit=candidate-{name}", "--collect", "sh", "/root/candidate"])
    lab.wait(lambda: bool({*candidates(lab)} - {*known}), PATIENCE_SECONDS, f"candidate-{name}")
    return ({*candidates(lab)} - {*known}).pop()


def candidates(lab: Lab) -> list[int]:
    found = etcdcluster.query(lab, B, "get", "leader/", "--prefix").get("kvs", [])
    return [key["lease"] for key in found]


def killed(lab: Lab, report: Report) -> None:
    fill(lab, "many-", MANY, 10)
    file = snapshot(lab)
    etcdcluster.query(lab, A, "del", "many-", "--prefix")
    revision = etcdcluster.query(lab, A, "put", "zz-newer", "kept")["header"]["revision"]
    argv = ["sh", "-c", KILL_IN_THE_MIDDLE, "sh", file, str(revision + 1)]
    output = lab.exec(A, argv).stderr
    written = count(lab, "many-")
    report.expect(0 < written < MANY, f"killed after {written} of {MANY} keys")
    named = re.findall(r"The snapshot (\S+) has the data from before the restore", output)
    undo = restore(lab, file)["before"]
    report.expect(count(lab, "many-") == MANY, "a second run completes the restore")
    report.expect(named == [undo], f"both runs name {undo} to undo it")
    restore(lab, undo)
    as_before = (count(lab, "many-"), etcdcluster.get(lab, C, "zz-newer")) == (0, "kept")
    report.expect(as_before, "that snapshot has the data from before the first run")


def disturbed(lab: Lab, report: Report) -> None:
    """Every key has another value, so the restore also reads from etcd between its writes."""
    fill(lab, "many-", MANY, 10)
    file = snapshot(lab)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", B])  # A follower's etcd stops at once.
    for event, script in (("a restart of etcd", RESTART), ("changes of the leader", HANDOVERS)):
        fill(lab, "many-", MANY, 11)
        argv = ["sh", "-c", AFTER_THE_FIRST_WRITE + script, "sh", file]
        done = lab.exec(A, argv, check=False, timeout=2 * PATIENCE_SECONDS)
        said = " ".join((done.stdout + done.stderr).split())
        has_happened = script == RESTART or "Leadership transferred" in said
        report.expect(done.returncode == 0 and has_happened, f"one run outlasts {event}: {said}")
        steps = restore(lab, file, "--dry-run")["steps"]
        report.expect(not steps, f"no key differs from the snapshot: {steps}")
    etcdcluster.query(lab, A, "del", "many-", "--prefix")


def large_value(lab: Lab, report: Report) -> None:
    output = refused(lab, report, "/root/large.db", "writing the key large needs a request of")
    (setting,) = re.findall(r"Environment=\S+", output)
    for name in EVERYONE:
        edit = ["systemctl", "edit", "--stdin", "etcd"]
        lab.exec(name, edit, input=f"[Service]\n{setting}\n")
        lab.exec(name, ["keel", "mesh", "etcd", "restart"])
        etcdcluster.wait_for_voters(lab, EVERYONE)
    restore(lab, "/root/large.db")
    report.expect(etcdcluster.get(lab, C, "large") == "x" * 1_800_000, f"restored with {setting}")


def small_quota(lab: Lab, report: Report) -> None:
    """Only c has the small quota, and the restore runs on a."""
    fill(lab, "bulk-", 350, 100_000)
    file = snapshot(lab)
    etcdcluster.query(lab, A, "del", "bulk-", "--prefix")
    set_quota(lab, 64)
    output = refused(lab, report, file, "on c, but the quota is 64 MB")
    report.expect(not etcdcluster.etcdctl(lab, A, "alarm", "list").stdout, "no alarm is raised")
    (advised,) = re.findall(r"etcd.quota_mb to (\d+)", output)
    set_quota(lab, int(advised))
    restore(lab, file)
    report.expect(count(lab, "bulk-") == 350, f"restored with a quota of {advised} MB")


def set_quota(lab: Lab, megabytes: int) -> None:
    etcdoptions.shrink_quota(lab, C, megabytes)
    lab.exec(C, ["systemctl", "restart", "etcd"], timeout=PATIENCE_SECONDS)
    etcdcluster.wait_for_voters(lab, EVERYONE)


def refused(lab: Lab, report: Report, file: str, cause: str) -> str:
    """The dry run and the restore are both refused, and nothing is written. Returns the text."""
    before = etcdcluster.query(lab, A, "get", "any")["header"]["revision"]
    runs = [lab.exec(A, [*RESTORE, file, *option], check=False) for option in (["--dry-run"], [])]
    unchanged = etcdcluster.query(lab, A, "get", "any")["header"]["revision"] == before
    both = all(done.returncode == REFUSED and cause in done.stderr for done in runs)
    report.expect(both and unchanged, " ".join(runs[-1].stderr.splitlines()[-2:]))
    return runs[-1].stderr


def restore(lab: Lab, *words: str) -> Any:
    return json.loads(lab.exec(A, [*RESTORE, *words, "--json"]).stdout)


def snapshot(lab: Lab) -> str:
    argv = ["keel", "mesh", "etcd", "backup", "now", "--json"]
    return str(json.loads(lab.exec(A, argv).stdout)["path"])


def fill(lab: Lab, prefix: str, keys: int, size: int) -> None:
    lab.exec(A, ["python3", "-", prefix, "0", str(keys), str(size)], input=FILL.read_text())


def count(lab: Lab, prefix: str) -> int:
    found = etcdcluster.query(lab, C, "get", prefix, "--prefix", "--keys-only", "--limit=1")
    return int(found.get("count", 0))
