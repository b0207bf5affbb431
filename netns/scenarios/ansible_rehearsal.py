"""An ordinary inventory, with a host name as the endpoint, a value from the vault, and sudo for all
hosts. Settings that were written by hand stay, the only public host is replaced twice, and a member
without the package for etcd does not become a voter."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from netns.machines.lab import Lab
from netns.network.topology import WIREGUARD_PORT, Family, Name, Nat, names
from netns.scenario import Report
from netns.scenarios.ansible_mesh import WEBHOOK, erase, expect_stop, shell
from netns.steps import etcdcluster, mesh, replacing
from netns.steps.laptop import CONFIGURATION, PLAY_SECONDS, USER, Laptop, Played
from netns.steps.packaging import apt

A, B, C, D = names(4)

NAME = "ansible_rehearsal"
LINK = "5ms,0ms,0%"
HEAVY = True
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM}

VOTERS = (A, B, C)
HOST_NAME = "a.example.org"
SITE = "0891234"  # YAML 1.1 reads a text, and YAML 1.2 a number.
SPEC = {"monitor": {"heartbeat": "{{ secret_url }}"}}
VAULT = f"""
cd /root
mkdir -p group_vars
echo passphrase >vault-password
printf %s {WEBHOOK} | ansible-vault encrypt_string --stdin-name secret_url >group_vars/keel.yml
echo 'ansible_become: true' >group_vars/all.yml
"""
# Ansible then runs sudo for root as it does for any user. The laptop has no sudo.
SETTINGS = """\
[privilege_escalation]
become_allow_same_user = true

[defaults]
vault_password_file = /root/vault-password
"""


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    for step in (prepare, create, edit_by_hand, ini_hint, unknown_name, replace_twice, no_overlay):
        step(laptop)


def prepare(laptop: Laptop) -> None:
    laptop.prepare(*VOTERS, D)
    laptop.path("/root/.ansible.cfg").write_text(CONFIGURATION.replace("[defaults]\n", SETTINGS))
    laptop.exec(["sh", "-ec", VAULT])
    for name in (*VOTERS, D):
        add_host_name(laptop.lab, name)


def add_host_name(lab: Lab, name: Name) -> None:
    shell(lab, name, f"echo {lab.address(A)} {HOST_NAME} >>/etc/hosts")


def write_inventory(laptop: Laptop, *members: Name, **variables: Any) -> None:
    hosts = {name: laptop.host(name) for name in members}
    hosts[A]["keel_endpoints"] = [f"{HOST_NAME}:{WIREGUARD_PORT}"]
    hosts[B]["keel_site"] = SITE
    laptop.write_inventory(hosts, **variables)


def spec_of(lab: Lab, name: Name) -> Any:
    return json.loads(shell(lab, name, "keel spec show --json"))["spec"]


def create(laptop: Laptop) -> None:
    report = laptop.report
    write_inventory(laptop, *VOTERS, keel_spec=SPEC)
    shown = laptop.play("mesh", "-vvv", "--diff").output
    spec = spec_of(laptop.lab, B)
    report.expect(spec["monitor"]["heartbeat"] == WEBHOOK, "b has the URL from the vault")
    report.expect(WEBHOOK not in shown, "no task logs that URL")
    report.expect(spec["node"]["site"] == SITE, "the site is still a text")
    report.expect(not laptop.play("mesh").changed, "a second run changes nothing")


def edit_by_hand(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    copies = [{"type": "directory", "path": "/srv"}]
    shell(lab, C, f"echo 'backup: {json.dumps({'copies': copies})}' >>/etc/keel/spec.yaml")
    shell(lab, C, "sed -i '/^node:/a\\  site: attic' /etc/keel/spec.yaml")
    write_inventory(laptop, *VOTERS)
    shown = laptop.play("mesh").output
    spec = spec_of(lab, C)
    kept = (spec["backup"]["copies"], spec["node"]["site"])
    report.expect(kept == (copies, "attic"), "the settings that were written by hand stay")
    report.expect("keeps backup.copies, node.site" in shown, "the playbook names them")
    report.expect("heartbeat" not in spec["monitor"], "the URL that left the inventory is gone")


def ini_hint(laptop: Laptop) -> None:
    def play_ini(variable: str) -> Played:
        login = f"ansible_host={laptop.host(B)['ansible_host']} ansible_user={USER}"
        laptop.path("/root/hosts.ini").write_text(f"[keel]\nb {login} {variable}\n")
        return laptop.play("mesh", "--check", "-i", "/root/hosts.ini", check=False)

    refused = play_ini('keel_endpoints=["203.0.113.7:51820"]')
    expect_stop(laptop, refused, "keel_endpoints must be a list")
    proposed = re.findall(r"`(keel_endpoints=\".*?)`", refused.output)[0]
    laptop.report.expect(play_ini(proposed).status == 0, f"an INI inventory takes {proposed}")


def reinstall(laptop: Laptop) -> None:
    erase(laptop, A)
    add_host_name(laptop.lab, A)


def unknown_name(laptop: Laptop) -> None:
    lab = laptop.lab
    etcdcluster.wait_for_write(lab, A, "before", "kept", 60)
    reinstall(laptop)
    shell(lab, B, f"sed -i /{HOST_NAME}/d /etc/hosts")
    played = laptop.play("replace", check=False, keel_replace=A)
    is_shown = played.status != 0 and f"cannot resolve {HOST_NAME}" in played.output
    laptop.report.expect(is_shown, "the playbook shows the refusal of `keel mesh accept`")
    add_host_name(lab, B)


def replace_twice(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    laptop.play("replace", keel_replace=A)
    replacing.expect_whole(lab, report, {name: name for name in VOTERS})
    reinstall(laptop)
    laptop.play("replace", keel_replace=A)
    replacing.expect_whole(lab, report, {name: name for name in VOTERS})
    report.expect(etcdcluster.get(lab, A, "before") == "kept", "the third a has etcd's data")
    report.expect(not laptop.play("replace", keel_replace=A).changed, "a repeat changes nothing")


def no_overlay(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    apt(lab, D, "purge", "keel-overlay-etcd")
    lab.exec(D, ["keel", "mesh", "join", "--token-file", "-"], input=mesh.invite(lab, A))
    write_inventory(laptop, *VOTERS, D, keel_packages=laptop.copy_packages())
    for playbook in ("mesh", "upgrade"):
        laptop.play(playbook, "--limit", D)
        has_overlay = lab.exec(D, ["dpkg", "-s", "keel-overlay-etcd"], check=False).returncode == 0
        report.expect(not has_overlay, f"d has no etcd after the playbook {playbook}")
    with ThreadPoolExecutor(1) as pool:
        playing = pool.submit(laptop.play, "mesh", "--limit", D, keel_etcd=True)

        def has_ended() -> bool:
            """The signer's own timer would take up to five minutes."""
            for name in VOTERS:
                lab.exec(name, ["keel", "mesh", "etcd", "tend"], check=False)
            return playing.done()

        lab.wait(has_ended, PLAY_SECONDS, "the playbook to end")
        playing.result()
    etcdcluster.wait_for_voters(lab, (*VOTERS, D))
    report.note("keel_etcd makes d a voter")
