"""The mesh playbook on hosts with a past. It never creates a second mesh, joins hosts to a mesh
that began behind NAT, opens firewalls, applies a spec, and stops at a reinstalled member. It
refuses mistakes in the inventory, and finishes what an interrupted run has left."""

import json
import re
import shlex
import shutil
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, etcdoptions, mesh, replacing, repository
from netns.steps.laptop import INVENTORY, RECOVERY_KEY, Laptop, Played

A, B, C, D = names(4)

NAME = "ansible_mesh"
LINK = "5ms,0ms,0%"
HEAVY = True
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {C: Nat.MASQUERADE, D: Nat.MASQUERADE}

PUBLIC = (A, B)
SPEC = {
    "monitor": {"channels": [{"type": "command", "argv": ["/usr/bin/tee", "/root/alert"]}]},
    "backup": {"copies": [{"type": "directory", "path": "/srv"}]},
    "etcd": {"quota_mb": 384},
}
WEBHOOK = "https://localhost/secret-of-the-webhook"
# The join stores the membership some seconds before the inviter confirms it.
KILLED_JOIN = """
cat >/run/token
keel mesh join --token-file /run/token &
until test -e /var/lib/keel/mesh/genesis; do kill -0 $!; sleep 0.01; done
kill -KILL $!
"""


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    for step in (prepare, mistakes, no_second_mesh, finish_create, grow):
        step(laptop)
    for step in (change_spec, credentials, reinstall, lose_all_but_c):
        step(laptop)


def write_inventory(laptop: Laptop, *hosts: Name, **variables: Any) -> None:
    listed = {name: laptop.host(name, public=name in PUBLIC) for name in hosts}
    laptop.write_inventory(listed, **{"keel_spec": SPEC, **variables})


def shell(lab: Lab, name: Name, script: str) -> str:
    return lab.exec(name, ["sh", "-ec", script]).stdout


def prepare(laptop: Laptop) -> None:
    """a has ufw and b has firewalld. The operator has created a mesh on c by hand."""
    lab = laptop.lab
    laptop.prepare(A, layers=["ufw"])
    laptop.prepare(B, layers=["firewalld"])
    laptop.prepare(C, D)
    repository.install(lab, A, "ufw")
    shell(lab, A, "ufw allow 22/tcp; ufw --force enable")
    repository.install(lab, B, "firewalld")
    shell(lab, B, "systemctl start firewalld; firewall-cmd --state")
    laptop.exec(["age-keygen", "-o", RECOVERY_KEY])
    recipient = laptop.exec(["age-keygen", "-y", RECOVERY_KEY]).strip()
    lab.exec(C, ["keel", "mesh", "create", "--recovery-recipient", recipient])


def expect_stop(laptop: Laptop, played: Played, words: str, *outside: Name) -> None:
    laptop.report.expect(played.status != 0 and words in played.output, f"it stops: {words}")
    laptop.report.expect(not played.changed, "the run has changed nothing")
    for name in outside:
        done = laptop.lab.exec(name, ["keel", "mesh", "status", "--json"], check=False)
        laptop.report.expect(json.loads(done.stdout)["rule"] == "not-in-mesh", f"{name}: no mesh")


def mistakes(laptop: Laptop) -> None:
    def expect(words: str, playbook: str, *options: str, **variables: Any) -> None:
        expect_stop(laptop, laptop.play(playbook, *options, check=False, **variables), words)

    laptop.path(INVENTORY).write_text(json.dumps({"web": {"hosts": {A: laptop.host(A)}}}))
    expect("no host in the group keel", "mesh")
    laptop.write_inventory({Name("A.example"): laptop.host(A)})
    expect("Rename A.example", "mesh")

    laptop.write_inventory({A: laptop.host(A, public=True), B: laptop.host(A), C: laptop.host(C)})
    expect("a and b are the same machine", "mesh")
    expect("a and b are the same machine", "replace", keel_replace="a,b")
    write_inventory(laptop, A, B)
    expect("has no directory /x", "mesh", keel_recovery_key="/x/recovery.key")

    write_inventory(laptop, C)
    shell(laptop.lab, C, "mv /etc/os-release /root")
    expect("keel needs Debian 13", "mesh")
    shell(laptop.lab, C, "mv /root/os-release /etc")
    expect("keel_endpoints must be a list", "mesh", keel_endpoints="203.0.113.7:51820")
    expect("etcd.quota: unknown key", "mesh", "--check", keel_spec={"etcd": {"quota": 1}})
    expect("does not support --check", "upgrade", "--check")
    expect("a list of two files", "upgrade", keel_packages=["keel.deb"])
    expect("has no file /x.deb", "upgrade", keel_packages=["/x.deb", "/y.deb"])
    expect("has no file /x.key", "replace", keel_replace=C, keel_recovery_key="/x.key")
    by_hand = "backup: {copies: [{type: directory, path: /mnt}]}"
    shell(laptop.lab, C, f"echo '{by_hand}' >>/etc/keel/spec.yaml")
    expect("has entries in backup.copies", "mesh")
    shell(laptop.lab, C, "sed -i '$d' /etc/keel/spec.yaml")


def no_second_mesh(laptop: Laptop) -> None:
    lab = laptop.lab
    write_inventory(laptop, A, B, C)
    lab.kill(C)
    expect_stop(laptop, laptop.play("mesh", check=False), "UNREACHABLE", A, B)
    expect_stop(laptop, laptop.play("mesh", "--limit", "a,b", check=False), "lacks c", A, B)
    lab.start(C)

    # a cannot reach c, so this join stays unfinished.
    join = ["timeout", "10", "keel", "mesh", "join", "--token-file", "-"]
    lab.exec(A, join, input=mesh.invite(lab, C), check=False)
    write_inventory(laptop, A, B)
    expect_stop(laptop, laptop.play("mesh", check=False), "a has begun to join", A, B)

    mesh.create(lab, D)
    write_inventory(laptop, A, C, D)
    shell(lab, D, "echo 'echo Welcome {admin}' >/home/admin/.ssh/rc")  # precedes keel's document
    expect_stop(laptop, laptop.play("mesh", check=False), "different meshes", A)
    shell(lab, D, "rm /home/admin/.ssh/rc")


def finish_create(laptop: Laptop) -> None:
    """d has a mesh without a recovery key, as after a `create` that was killed."""
    lab = laptop.lab
    write_inventory(laptop, D, keel_spec={})
    no_key = laptop.play("mesh", check=False, keel_recovery_key=INVENTORY)
    laptop.report.expect("cannot read a private key" in no_key.output, "a wrong file is refused")
    laptop.play("mesh")
    recipient = laptop.exec(["age-keygen", "-y", RECOVERY_KEY]).strip()
    laptop.report.expect(mesh.status(lab, D)["recovery"]["recipient"] == recipient, "d has the key")
    lab.exec(D, ["keel", "mesh", "leave", "--yes"])


def grow(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    write_inventory(laptop, A, B, C)
    laptop.play("mesh", "--limit", "a")
    report.expect(mesh.is_whole(mesh.status(lab, A), (A, C)), "a has joined c, which is behind NAT")
    laptop.play("mesh")
    replacing.expect_whole(lab, report, {A: A, B: B, C: C})
    report.expect("51820/udp" in shell(lab, A, "ufw status"), "ufw allows WireGuard")
    shell(lab, B, "firewall-cmd --reload; firewall-cmd --query-port=51820/udp")
    report.note("firewalld allows WireGuard, also after a reload")

    kill_join(laptop)
    write_inventory(laptop, A, B, C, D)
    laptop.play("mesh", "--limit", "d")
    replacing.expect_whole(lab, report, {name: name for name in (A, B, C, D)})
    wait_for_passes(laptop, A, B, C)
    write_inventory(laptop, A, B, C)
    report.expect(not laptop.play("mesh").changed, "a run without d changes nothing")
    report.expect(mesh.is_whole(mesh.status(lab, A), (A, B, C, D)), "d is still a member")


def wait_for_passes(laptop: Laptop, *hosts: Name) -> None:
    """After a join, the playbook would do what the members' next passes are about to do."""

    def has_no_steps() -> bool:
        dry_run = "keel spec apply --dry-run --json"
        due = {name: json.loads(shell(laptop.lab, name, dry_run))["steps"] for name in hosts}
        laptop.report.note(f"steps that are due: {due}")
        return not any(due.values())

    laptop.lab.wait(has_no_steps, PATIENCE_SECONDS, "the passes after the join")


def kill_join(laptop: Laptop) -> None:
    """d takes itself for a member, but its invite expires before a has confirmed the join."""
    lab = laptop.lab
    token = lab.exec(A, ["keel", "mesh", "invite", "--life", "30s"]).stdout
    lab.exec(D, ["sh", "-ec", KILLED_JOIN], input=token)
    lab.wait(
        lambda: "expired" in shell(lab, A, "keel mesh invite --list | grep -w d"), 60, "expiry"
    )
    codes = [one["code"] for one in mesh.status(lab, D)["warnings"]]
    laptop.report.expect("join-unconfirmed" in codes, "the join of d is not confirmed")


def quotas(lab: Lab) -> list[int]:
    return [etcdoptions.running_quota(lab, name) for name in (A, B, C, D)]


def change_spec(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    shell(lab, D, "keel mesh etcd alert --test; test -s /root/alert")
    shell(lab, D, "keel mesh etcd backup now; ls /srv/*.age")
    report.note("alerts and copies go where the inventory says")
    write_inventory(laptop, A, B, C, D, keel_spec=SPEC | {"etcd": {"quota_mb": 512}})
    report.expect(len(laptop.play("mesh", "--check").changed) == 4, "--check shows the new quota")
    secret = SPEC | {"monitor": {"channels": [{"type": "webhook", "url": WEBHOOK}]}}
    shown = laptop.play("mesh", "--check", "--diff", "-v", "--limit", "a", keel_spec=secret)
    report.expect(A in shown.changed and WEBHOOK not in shown.output, "no task logs a webhook")
    shell(lab, A, "keel diff")
    report.expect(quotas(lab) == [384] * 4, "--check has applied nothing")
    laptop.play("mesh")
    report.expect(quotas(lab) == [512] * 4, "every etcd runs with the new quota")


def credentials(laptop: Laptop) -> None:
    program: dict[str, Any] = {"credentials_name": "app", "credentials_owner": "admin"}
    laptop.play("credentials", "--limit", "d", **program)
    files = "--cacert ca.pem --cert cert.pem --key key.pem"
    write = f"runuser -u admin -- etcdctl --endpoints 'https://[::1]:2379' {files} put app works"
    shell(laptop.lab, D, f"cd /etc/keel/credentials/app; {write}")
    again = laptop.play("credentials", "--limit", "d", **program)
    laptop.report.expect(not again.changed, "the program writes, and a repeat changes nothing")


def erase(laptop: Laptop, name: Name) -> None:
    lab = laptop.lab
    lab.kill(name)
    machine = lab.machine(name)
    machine.unmount()
    shutil.rmtree(machine.disk / "upper")
    machine.create(lab.state().layers, lab.state().mode, packaged_spec=True)
    lab.start(name)
    laptop.prepare(name)


def reinstall(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    alive = laptop.play("replace", check=False, keel_replace=D)
    expect_stop(laptop, alive, "can still reach d")
    no_survivor = laptop.play("replace", check=False, keel_replace=D, keel_survivor=D)
    expect_stop(laptop, no_survivor, "Set keel_survivor to one of a, b, c")

    erase(laptop, D)
    stopped = laptop.play("mesh", check=False)
    expect_stop(laptop, stopped, "keel.cluster.replace", D)
    playbook, options = re.findall(
        r"`ansible-playbook keel\.cluster\.(\w+) (.*?=d)`", stopped.output
    )[0]
    report.expect(bool(laptop.play(playbook, *shlex.split(options), "--check").changed), "a plan")
    report.expect(len(mesh.status(lab, A)["overview"]) == 4, "--check has removed no member")
    laptop.play(playbook, *shlex.split(options))
    replacing.expect_whole(lab, report, {name: name for name in (A, B, C, D)})
    report.expect(etcdcluster.get(lab, D, "app") == "works", "the new d has etcd's data")


def lose_all_but_c(laptop: Laptop) -> None:
    """The new d cannot use the token of c, because both are behind NAT."""
    lab, report = laptop.lab, laptop.report
    for name in (D, B, A):
        erase(laptop, name)
    laptop.play("replace", keel_replace="d,b,a", keel_survivor=C)
    replacing.expect_whole(lab, report, {name: name for name in (A, B, C, D)})
    report.expect(etcdcluster.get(lab, D, "app") == "works", "the new d has the data of c")
