"""The packages are installed, upgraded, removed, purged and reinstalled on running servers.

First the servers form a mesh. The manual's commands uninstall that mesh, and leave the servers as
they were before. The default member that etcd-server starts is stopped only if no key was ever
written to it.
"""

import json
import re
from concurrent.futures import ThreadPoolExecutor

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, package_removal, package_upgrade, packaging, uninstall
from netns.steps.packaging import HIGHER, HIGHER_DEBS, MASK, active, apt, pid, there
from netns.steps.repository import install, offer

NAME = "packages"
LINK = "0ms,0ms,0%"
IMAGE = "bare"
LAYERS = ("newer",)

A, B, C = EVERYONE = names(3)
STRAY = "/var/lib/keel-etcd/stray.json"
SHIPPED = (
    *(f"/usr/share/man/man8/{name}.8.gz" for name in ("keel", "keel-mesh", "keel-mesh-etcd")),
    "/usr/share/man/man5/keel.spec.5.gz",
    "/usr/share/bash-completion/completions/keel",
    "/usr/share/zsh/vendor-completions/_keel",
    "/usr/share/fish/vendor_completions.d/keel.fish",
    "/usr/share/keel/overlays/etcd",
)
REMOVE_ALL = 'APT::AutoRemove { RecommendsImportant "false"; SuggestsImportant "false"; };\n'
FAILING_STOP = "[Service]\nExecStopPost=/bin/false\nRestart=no\n"
"""Without this drop-in, it depends on the timing whether a removed etcd ends as a failed unit."""
HANGING_STOP = "[Service]\nKillSignal=SIGCONT\n"
"""etcd sometimes hangs after SIGTERM. With this drop-in, systemd always has to kill etcd."""
NEWER = "3.6.5-1"
TUNNEL = "keel-wireguard@keel7.service"


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        offer(lab, name)
    before = install_a_mesh(lab)
    etcdcluster.wait_for_write(lab, A, "before", "kept", PATIENCE_SECONDS)
    package_removal.remove_and_reinstall(lab, report)
    package_upgrade.upgrade_keel(lab, report)
    upgraded = package_upgrade.upgrade_etcd(lab, report)
    # A purge of the next Debian's etcd-server keeps the user etcd, which would spoil the inventory.
    package_upgrade.downgrade_etcd(lab, upgraded)
    uninstall_the_mesh(lab, report, before)
    with ThreadPoolExecutor() as pool:
        for begun in [
            pool.submit(part, lab, report) for part in (empty_stray, written_stray, at_once)
        ]:
            begun.result()
    keep_etcd_back(lab, report)
    upgrade(lab, report)
    remove_a_member(lab, report)
    purge_an_outsider(lab, report)


def install_a_mesh(lab: Lab) -> dict[Name, set[str]]:
    """Return each server's inventory from before the installation."""
    for name in EVERYONE:  # apt would keep Python, which a package of the image suggests.
        lab.put(name, "/etc/apt/apt.conf.d/91autoremove", REMOVE_ALL)
    before = {  # The lab has already written the spec.
        name: {line for line in uninstall.inventory(lab, name) if "/etc/keel" not in line}
        for name in EVERYONE
    }
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda name: install(lab, name, "keel", "keel-overlay-etcd"), EVERYONE))
    mesh.join_all(lab, EVERYONE)
    return before


def uninstall_the_mesh(lab: Lab, report: Report, before: dict[Name, set[str]]) -> None:
    lab.exec(C, ["keel", "mesh", "etcd", "credentials", "app", "--owner", "nobody"])
    left, purged, *_ = uninstall.follow_manual(lab, C)
    warnings, _, notes = left.partition("Type this node's name")
    report.expect("only 2 voters" in warnings, "leave warns of two voters before its question")
    report.expect(
        "certificates for etcd: app" in warnings, "leave names the program before its question"
    )
    report.expect("/var/lib/keel-etcd/data.left-" in notes, "leave names etcd's data")
    report.expect("not encrypted, in /var/lib/keel-etcd" in purged, "the purge names etcd's data")
    mesh.wait_until_whole(lab, (A, B))
    lab.wait(lambda: has_two_voters(lab), PATIENCE_SECONDS, "c's removal from etcd")
    uninstall_despite(lab, B, FAILING_STOP, "--one-voter")
    uninstall_despite(lab, A, HANGING_STOP)
    changed = {name: sorted(uninstall.inventory(lab, name) ^ before[name]) for name in EVERYONE}
    report.expect(
        not any(changed.values()), f"the servers are as before the installation: {changed}"
    )


def uninstall_despite(lab: Lab, name: Name, drop_in: str, *leave_options: str) -> None:
    directory = "/run/systemd/system/etcd.service.d"
    lab.exec(name, ["mkdir", "-p", directory])
    lab.exec(name, ["tee", f"{directory}/fault.conf"], input=drop_in)
    lab.exec(name, ["systemctl", "daemon-reload"])
    uninstall.follow_manual(lab, name, *leave_options)
    lab.exec(name, ["rm", "-r", directory])


def has_two_voters(lab: Lab) -> bool:
    return len(etcdcluster.query(lab, A, "member", "list")["members"]) == 2


def empty_stray(lab: Lab, report: Report) -> None:
    install(lab, A, "etcd-server", "etcd-client")
    report.expect(active(lab, A, "etcd"), "etcd-server started its default member")
    output = apt(lab, A, "install", "keel-overlay-etcd")
    report.expect("stopped the empty member" in output, "the package reports the stop")
    report.expect(not active(lab, A, "etcd"), "the default member is stopped")
    marker = json.loads(lab.exec(A, ["cat", STRAY]).stdout)
    report.expect(
        marker["path"] == "/var/lib/etcd/default" and int(marker["member"]) > 0,
        f"the default member is marked: {marker}",
    )
    lab.reboot(A)
    report.expect(not active(lab, A, "etcd"), "the default member does not start at boot")
    asked = ["systemctl", "is-system-running", "--wait"]
    verdict = lab.exec(A, asked, check=False).stdout.strip()
    report.expect(verdict == "running", "no unit failed")
    output = apt(lab, A, "install", "--reinstall", "keel-overlay-etcd")
    report.expect("member" not in output, "a reinstallation does not mention the member")


def written_stray(lab: Lab, report: Report) -> None:
    install(lab, B, "etcd-server", "etcd-client")
    lab.exec(B, ["etcdctl", "put", "theirs", "kept"])
    lab.exec(B, ["etcdctl", "del", "theirs"])
    output = apt(lab, B, "install", "keel-overlay-etcd")
    report.expect(
        "/var/lib/etcd/default: keys were written" in output, "the package reports a used member"
    )
    report.expect(active(lab, B, "etcd"), "the used member keeps running, although it has no keys")
    report.expect(not there(lab, B, STRAY), "the used member is not marked")


def at_once(lab: Lab, report: Report) -> None:
    apt(lab, C, "install", "keel-overlay-etcd")
    report.expect(
        not active(lab, C, "etcd"), "after installing all packages at once, no member runs"
    )
    marked, data = there(lab, C, STRAY), there(lab, C, "/var/lib/etcd/default/member")
    report.expect(marked or not data, "no unmarked member is left")
    lab.exec(C, ["keel", "spec", "check"])
    report.expect(there(lab, C, "/etc/keel/spec.yaml"), "a valid spec is installed")
    for path in SHIPPED:
        report.expect(there(lab, C, path), f"shipped: {path}")


def keep_etcd_back(lab: Lab, report: Report) -> None:
    """apt does not upgrade to etcd 3.6 unless keel's apt preferences are ignored."""
    shown = lab.exec(A, ["dpkg-query", "-s", "etcd-server", "etcd-client"]).stdout
    offer = f"Version: {NEWER}\nFilename: ./none.deb\nSize: 1\nSHA256: {'0' * 64}"
    newer = re.sub("(?m)^Status:.*\n", "", re.sub("(?m)^Version:.*", offer, shown))
    lab.put(A, "/srv/newer/Packages", newer)
    lab.put(A, "/etc/apt/sources.list.d/newer.list", "deb [trusted=yes] file:/srv/newer ./\n")
    lab.exec(A, ["apt-get", "update", "-q"])
    for options, taken in (([], False), (["-o", "Dir::Etc::preferencesparts=/none"], True)):
        plan = lab.exec(A, ["apt-get", "-s", *options, "full-upgrade"]).stdout
        found = NEWER in plan
        report.expect(found is taken and "Remv" not in plan, f"apt would install {NEWER}: {found}")
    lab.exec(A, ["rm", "/etc/apt/sources.list.d/newer.list"])
    lab.exec(A, ["apt-get", "update", "-q"])


def held_from_unattended(lab: Lab, name: Name) -> bool:
    return "etcd-server" in lab.exec(name, ["apt-config", "dump"]).stdout


def upgrade(lab: Lab, report: Report) -> None:
    """Upgrade to a version with another drop-in for etcd, while a tunnel and etcd are running."""
    pretend_membership(lab, A)
    lab.exec(A, ["systemctl", "start", "etcd", TUNNEL])
    before = {unit: pid(lab, A, unit) for unit in ("etcd", TUNNEL)}
    packaging.put_higher_version(lab, A)
    apt(lab, A, "install", *HIGHER_DEBS)
    version = lab.exec(A, ["dpkg-query", "-Wf", "${Version}", "keel"]).stdout
    report.expect(version == HIGHER, f"keel is {version}")
    after = {unit: pid(lab, A, unit) for unit in before}
    report.expect(
        0 not in after.values() and after == before, f"neither unit was restarted: {after}"
    )
    reload = lab.exec(A, ["systemctl", "show", "-P", "NeedDaemonReload", "etcd"]).stdout.strip()
    report.expect(reload == "no", "systemd has read the new drop-in")


def remove_a_member(lab: Lab, report: Report) -> None:
    report.expect(held_from_unattended(lab, A), "unattended upgrades skip etcd")
    output = apt(lab, A, "remove", "keel-overlay-etcd")
    report.expect(not held_from_unattended(lab, A), "the removal lifts that exception")
    report.expect("stopped and masked" in output, "the removal reports that it stops etcd")
    report.expect(not active(lab, A, "etcd"), "etcd is stopped")
    report.expect(lab.exec(A, ["readlink", MASK]).stdout.strip() == "/dev/null", "etcd is masked")
    apt(lab, A, "install", "--reinstall", "etcd-server")
    report.expect(not active(lab, A, "etcd"), "an upgrade of etcd-server does not start etcd")
    apt(lab, A, "install", "/srv/keel-overlay-etcd.deb")
    report.expect(not there(lab, A, MASK), "a reinstallation removes the mask")
    report.expect(there(lab, A, "/var/lib/keel-etcd/data/member"), "etcd's data is kept")
    output = apt(lab, A, "purge", "keel-overlay-etcd", "keel")
    warned = "does not remove this node from the etcd cluster" in output
    report.expect(warned, "the purge warns that the node stays in the etcd cluster")
    for kept in ("/var/lib/keel-etcd/data/member", "/var/lib/keel/etcd/cluster.json"):
        report.expect(there(lab, A, kept), f"kept: {kept}")
    for gone in (MASK, f"{MASK}.d", "/etc/etcd/keel", STRAY):
        report.expect(not there(lab, A, gone), f"gone: {gone}")


def purge_an_outsider(lab: Lab, report: Report) -> None:
    apt(lab, C, "purge", "keel-overlay-etcd", "keel")
    found = lab.exec(
        C, ["find", "/etc", "/usr", "/var", "-iname", "*keel*", "-not", "-path", "/var/log/*"]
    ).stdout.split()
    left = [path for path in found if not path.startswith(("/var/lib/apt/", "/var/cache/"))]
    report.expect(not left, f"a purge leaves no file on a node without a mesh: {left}")
    apt(lab, C, "install", "keel-overlay-etcd")
    report.expect(
        lab.exec(C, ["keel", "--version"]).returncode == 0, "keel works after a reinstallation"
    )


def pretend_membership(lab: Lab, name: Name) -> None:
    """Create the files by which the packages recognize a member of the etcd cluster."""
    lab.exec(
        name,
        [
            "sh",
            "-euc",
            "mkdir -p -m 700 /var/lib/keel/etcd; echo '{}' > /var/lib/keel/etcd/cluster.json;"
            " : > /etc/etcd/keel/member.pem; chown etcd: /etc/etcd/keel/member.pem;"
            " install -d -m 700 -o etcd -g etcd /var/lib/keel-etcd/data;"
            f" mkdir -p {MASK}.d;"
            f" printf '[Service]\\nEnvironment=ETCD_DATA_DIR=/var/lib/keel-etcd/data\\n'"
            f" > {MASK}.d/50-keel.conf; systemctl daemon-reload",
        ],
    )
