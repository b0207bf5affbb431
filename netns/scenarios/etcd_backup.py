"""Takes, copies and restores snapshots of a real cluster.

Every member takes a snapshot automatically, in the sandbox of its unit. One snapshot is encrypted,
copied and decrypted. That copy restores all deleted keys, first in the running cluster and then on
three new machines. The new machines have the same names and the same spec, but their copies must
not replace those of the old mesh.
"""

import base64
import json
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import SHORT, Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_backup"
LINK = "5ms,0ms,0%"
JOINED = True

EVERYONE = names(3)
A, B, C = EVERYONE
KEYS = 200
BATCH = 100
"""etcd accepts at most 128 changes in one transaction."""
FILL = f"""\
{etcdcluster.ENV}\
for first in $(seq 0 {BATCH} {KEYS - 1}); do
    {{
        echo
        seq $first $((first + {BATCH - 1})) | sed 's/.*/put kept-& &/'
        printf '\\n\\n'
    }} | etcdctl --command-timeout=30s txn >/dev/null || exit
done
"""
FAR = "/root/far"
SPEC = """\
installation: {{mode: cloud_advanced}}
overlays: {{etcd: enabled}}
backup:
  copies:
    - {{type: directory, path: {far}}}
    - {{type: command, argv: [/bin/sh, -c, "cat >{far}/by-${{KEEL_SNAPSHOT}}"]}}
  recipient: {recipient}
"""


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        lab.wait(partial(has_snapshot, lab, name), PATIENCE_SECONDS, f"{name} to have a snapshot")
    report.note("every member took a snapshot automatically")
    etcdcluster.wait_for_write(lab, A, "first", "by a", PATIENCE_SECONDS)
    lab.exec(A, ["sh", "-c", FILL])
    held = count(lab)
    opened = decrypted_copy(lab, report, held)
    etcdcluster.query(lab, A, "del", "kept-", "--prefix")
    etcdcluster.query(lab, A, "put", "first", "by nobody")
    etcdcluster.query(lab, A, "put", "since", "new")
    output = lab.exec(A, ["keel", "mesh", "etcd", "restore", opened, "--dry-run"]).stdout
    named = "revert the key first " in output and "delete the key since " in output
    report.expect(named, "the dry run names the newer keys that would be lost")
    done = json.loads(lab.exec(A, ["keel", "mesh", "etcd", "restore", opened, "--json"]).stdout)
    counts = (done["back"], done["changed"], done["deleted"])
    report.expect(counts == (KEYS, 1, 1), f"restored on the running cluster: {done}")
    found = etcdcluster.query(lab, C, "get", "kept-", "--prefix")["kvs"]
    right = all(text(one["key"]) == f"kept-{text(one['value'])}" for one in found)
    report.expect(
        right and len(found) == KEYS, f"c reads {len(found)} restored keys with their values"
    )
    first, since = (etcdcluster.get(lab, B, key) for key in ("first", "since"))
    report.expect((first, since) == ("by a", None), "the newer changes are undone")
    left = lab.exec(A, ["systemctl", "is-active", "keel-snapshot-etcd"], check=False).stdout
    report.expect(left.strip() == "inactive", "no private etcd for the snapshot is running")
    on_new_machines(lab, report, opened)


def on_new_machines(lab: Lab, report: Report, copy: str) -> None:
    """Replace the three machines with new ones, and restore the copy there."""
    raw = lab.exec(A, ["base64", "--wrap=0", copy]).stdout
    spec = lab.exec(A, ["cat", "/etc/keel/spec.yaml"]).stdout
    share = lab.exec(A, ["sh", "-c", f"tar -C {FAR} -c . | base64"]).stdout
    lab.down()
    lab.up(members=len(EVERYONE), link=SHORT)
    lab.exec(A, ["sh", "-c", f"mkdir {FAR} && base64 -d | tar -C {FAR} -x"], input=share)
    old = checksums(lab)
    mesh.join_all(lab, EVERYONE)
    lab.put(A, "/etc/keel/spec.yaml", f"{spec}  keep: 1\n", mode=0o640)
    lab.exec(A, ["systemctl", "start", "keel-mesh-backup.service"])
    lab.exec(A, ["keel", "mesh", "etcd", "backup", "now"])
    report.expect(old < checksums(lab), "the new mesh adds copies, and keeps those of the old mesh")
    lab.put(B, copy, base64.b64decode(raw), mode=0o600)
    lab.exec(B, ["keel", "mesh", "etcd", "restore", copy])
    found = etcdcluster.query(lab, C, "get", "kept-", "--prefix")["kvs"]
    right = all(text(one["key"]) == f"kept-{text(one['value'])}" for one in found)
    report.expect(right and len(found) == KEYS, f"{len(found)} keys are on three new machines")


def decrypted_copy(lab: Lab, report: Report, held: int) -> str:
    """Take a snapshot with an encrypted copy. Decrypt the copy, and return its path."""
    lab.exec(A, ["mkdir", "-m", "700", FAR])
    lab.exec(A, ["age-keygen", "-o", "/root/key"])
    recipient = lab.exec(A, ["age-keygen", "-y", "/root/key"]).stdout.strip()
    lab.put(A, "/etc/keel/spec.yaml", SPEC.format(far=FAR, recipient=recipient), mode=0o640)
    taken = json.loads(lab.exec(A, ["keel", "mesh", "etcd", "backup", "now", "--json"]).stdout)
    newest = snapshots(lab, A)[0]
    same = (newest["path"], newest["keys"]) == (taken["path"], held)
    report.expect(same, f"a snapshot with {held} keys")
    # Sort by time, because after midnight the directory also has yesterday's copies.
    names = lab.exec(A, ["ls", "-t", FAR]).stdout.split()
    copy = names[0].removeprefix("by-")
    both = {copy, f"by-{copy}"} <= set(names)
    report.expect(both, f"copied to a directory and by a command: {names}")
    encrypted, opened = f"{FAR}/by-{copy}", "/root/opened.db"
    files = (encrypted, "--key", "/root/key", "--to", opened)
    lab.exec(A, ["keel", "mesh", "etcd", "backup", "open", *files])
    lab.exec(A, ["cmp", opened, str(taken["path"])])
    report.note("the decrypted copy equals the snapshot")
    return opened


def checksums(lab: Lab) -> set[str]:
    return set(lab.exec(A, ["sh", "-c", f"sha256sum {FAR}/*"]).stdout.splitlines())


def text(raw: str) -> str:
    return base64.b64decode(raw).decode()


def snapshots(lab: Lab, name: Name) -> list[dict[str, object]]:
    """The member's snapshots, newest first."""
    output = lab.exec(
        name, ["keel", "mesh", "etcd", "backup", "list", "--json"], check=False
    ).stdout
    found: list[dict[str, object]] = json.loads(output)["snapshots"]
    return found


def has_snapshot(lab: Lab, name: Name) -> bool:
    return bool(snapshots(lab, name))


def count(lab: Lab) -> int:
    """How many keys the cluster holds."""
    found = etcdcluster.query(lab, A, "get", "", "--prefix", "--keys-only")
    return int(found.get("count", 0))
