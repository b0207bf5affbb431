"""The critical warnings about one node's own interface, units and files. Each step causes the
fault, finds the warning in status, types the commands of the hint, and sees the warning clear.

A join and a sync name the cause that the kernel has given: no route, or a refused connection."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import IPV4, Family, Mode, names
from netns.scenario import Report
from netns.steps import hints, mesh, packaging, tunnels
from netns.steps.packaging import HIGHER_DEBS

NAME = "warnings_node"
LINK = "5ms,0ms,0%"
MODE = Mode.CLOUD
MEMBERS = 2
FAMILY = Family.IPV4

A, B = EVERYONE = names(2)
SPEC = "/etc/keel/spec.yaml"
CHECKS = "/etc/keel/checks.d"
SKIPPING_DROP_IN = Path("/etc/systemd/system/keel-channel.service.d/skip.conf")
WORKER_DROP_IN = "/etc/systemd/system/keel-passes.service.d/broken.conf"
BREAK_WORKER = f"""\
mkdir -p $(dirname {WORKER_DROP_IN})
printf '[Service]\\nReadWritePaths=/nonexistent\\n' > {WORKER_DROP_IN}
systemctl daemon-reload
systemctl restart keel-passes || true
"""
WORKER_FAULTS = {
    "systemctl stop keel-passes.socket": "cannot connect to keel-passes.socket",
    "systemctl kill --signal=STOP keel-passes": "timed out",
    "rm /run/keel/passes.sock": "cannot connect to keel-passes.socket",
    BREAK_WORKER: "/nonexistent",
}
OTHER_SERVER = ["python3", "-m", "http.server", "--bind", "::", "--directory", "/mnt", "4780"]
"""Another program that uses the channel's TCP port."""


def run(lab: Lab, report: Report) -> None:
    join_without_route(lab, report)
    hints.run_steps(
        lab,
        report,
        interface_deleted,
        interface_set_down,
        channel_port_taken,
        timer_stopped,
        unit_disabled,
        unit_masked,
        unit_skipped,
        package_unpacked,
        spec_mistyped,
        spec_of_a_login_user,
        settings_of_a_login_user,
        state_of_a_login_user,
        worker_broken,
        without_dbus,
        directory_opened,
    )
    mesh.wait_until_whole(lab, EVERYONE)
    sync_without_answer(lab, report)


def join_without_route(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    token = mesh.invite(lab, A)
    lab.exec(B, ["ip", "route", "flush", "dev", "wan0"])
    tried = mesh.try_join(lab, B, token)
    report.expect("this node has no route" in str(tried), f"join: {tried}")
    lab.exec(B, ["ip", "route", "add", str(IPV4), "dev", "wan0"])
    mesh.join(lab, B, token)
    mesh.wait_until_whole(lab, EVERYONE)


def sync_without_answer(lab: Lab, report: Report) -> None:
    def expect_sync_to_say(*causes: str) -> None:
        said = lab.exec(B, ["keel", "mesh", "sync"], check=False).stderr
        report.expect(all(cause in said for cause in causes), f"sync: {said}")

    lab.exec(A, ["systemctl", "stop", "keel-passes.socket", "keel-passes.service"])
    tunnels.stop_keel(lab, A)
    expect_sync_to_say("connection refused", "`keel mesh doctor` on a")
    lab.exec(B, ["ip", "route", "flush", "dev", "wan0"])
    expect_sync_to_say("no route to any member")
    unit = lab.exec(B, ["systemctl", "start", "keel-mesh-sync.service"], check=False)
    report.expect(unit.returncode == 0, "the sync also reads the routes inside its sandbox")


@contextlib.contextmanager
def without_sync(lab: Lab) -> Iterator[None]:
    """Stop b's sync, which would fix the fault before the hint is typed."""
    lab.exec(B, ["systemctl", "stop", "keel-mesh-sync.timer"])
    lab.exec(B, ["systemctl", "start", "keel-mesh-sync.service"])  # waits for a running pass
    yield
    lab.exec(B, ["systemctl", "start", "keel-mesh-sync.timer"])
    mesh.wait_until_whole(lab, EVERYONE)


def interface_deleted(lab: Lab, report: Report) -> None:
    with without_sync(lab):
        lab.exec(B, ["ip", "link", "delete", "keel0"])
        # systemd would restart wireguard-go within seconds, and so create the interface again.
        lab.exec(B, ["systemctl", "stop", "keel-wireguard@keel0.service"])
        warning = hints.expect_raised(lab, report, B, "interface-missing")
        warning.type("keel mesh up")
        warning.expect_cleared()


def interface_set_down(lab: Lab, report: Report) -> None:
    with without_sync(lab):
        lab.exec(B, ["ip", "link", "set", "keel0", "down"])
        warning = hints.expect_raised(lab, report, B, "interface-changed")
        warning.type("keel mesh up")
        warning.expect_cleared()


def channel_port_taken(lab: Lab, report: Report) -> None:
    with without_sync(lab):
        lab.exec(B, ["systemctl", "stop", "keel-channel.socket", "keel-channel.service"])
        lab.exec(B, ["systemd-run", "--quiet", "--collect", "--unit=other", *OTHER_SERVER])
        lab.wait(
            lambda: ":4780 " in lab.exec(B, ["ss", "-Hltn"]).stdout,
            PATIENCE_SECONDS,
            "the other program to listen",
        )
        lab.exec(B, ["systemctl", "start", "keel-channel.socket"], check=False)
        warning = hints.expect_raised(lab, report, B, "channel-down")
        report.expect(
            "python3" in warning.type("ss "), "the hint's command names the other program"
        )
        lab.exec(B, ["systemctl", "stop", "other"])
        warning.type("keel mesh sync")
        warning.expect_cleared()


def timer_stopped(lab: Lab, report: Report) -> None:
    lab.exec(B, ["systemctl", "stop", "keel-mesh-sync.timer"])
    warning = hints.expect_raised(lab, report, B, "unit-idle")
    warning.type("keel spec apply")
    warning.expect_cleared()


def unit_disabled(lab: Lab, report: Report) -> None:
    lab.exec(B, ["systemctl", "disable", "keel-mesh.service"])
    warning = hints.expect_raised(lab, report, B, "unit-idle")
    warning.type("keel spec apply")
    warning.expect_cleared()


def unit_masked(lab: Lab, report: Report) -> None:
    lab.exec(B, ["systemctl", "mask", "--now", "keel-mesh-sync.timer"])
    warning = hints.expect_raised(lab, report, B, "unit-idle")
    refused = lab.exec(B, ["keel", "spec", "apply"], check=False)
    report.expect("systemctl unmask" in refused.stderr, "spec apply names the same command")
    warning.type("systemctl unmask")
    warning.type("keel spec apply")
    warning.expect_cleared()


def spec_mistyped(lab: Lab, report: Report) -> None:
    spec = lab.exec(B, ["cat", SPEC]).stdout
    lab.put(B, SPEC, spec.replace("keepalive: 10", "keepalive: ten"))
    warning = hints.expect_raised(lab, report, B, "spec-invalid")
    checked = lab.exec(B, ["sh", "-c", warning.command("keel spec check")], check=False)
    names_it = checked.returncode != 0 and "network.wireguard.keepalive" in checked.stderr
    report.expect(names_it, "the hint's command names the wrong value")
    lab.put(B, SPEC, spec)
    warning.type("keel spec check")
    warning.expect_cleared()


def spec_of_a_login_user(lab: Lab, report: Report) -> None:
    """This is the result of `scp` and `sudo mv`."""
    lab.exec(B, ["sh", "-ec", f"chown nobody: {SPEC}; chmod 600 {SPEC}"])
    for _ in ("with the running channel", "after a reboot"):
        lab.exec(A, ["keel", "mesh", "sync"])
        lab.exec(A, ["keel", "spec", "copy", B, "--dry-run"])
        report.expect(not hints.codes(lab, B), "b serves with a login user's private spec")
        lab.reboot(B)
        mesh.wait_until_whole(lab, EVERYONE)


def settings_of_a_login_user(lab: Lab, report: Report) -> None:
    """The channel first refuses each request, and after a restart it exits at once."""
    for then in ("true", "systemctl restart keel-channel"):
        lab.exec(B, ["sh", "-ec", f"chown nobody: /etc/keel; chmod 700 /etc/keel; {then}"])
        warning = hints.expect_raised(lab, report, B, "channel-fails")
        said = lab.exec(B, ["keel", "mesh", "status"], check=False).stdout
        report.expect("/etc/keel/" in said and "denied" in said, f"it names the cause: {said}")
        warning.type("chown")
        warning.type("systemctl restart")
        warning.expect_cleared()


def state_of_a_login_user(lab: Lab, report: Report) -> None:
    lab.exec(B, ["chown", "-R", "nobody:", "/var/lib/keel"])
    warning = hints.expect_raised(lab, report, B, "channel-fails")
    warning.type("chown")
    warning.type("systemctl restart")
    lab.wait(lambda: not hints.codes(lab, B), PATIENCE_SECONDS, "b to have no warning")


def unit_skipped(lab: Lab, report: Report) -> None:
    lab.exec(B, ["mkdir", "-p", str(SKIPPING_DROP_IN.parent)])
    lab.put(B, str(SKIPPING_DROP_IN), "[Unit]\nConditionPathExists=/nonexistent\n")
    lab.exec(B, ["sh", "-ec", "systemctl daemon-reload; systemctl restart keel-channel"])
    warning = hints.expect_raised(lab, report, B, "unit-idle")
    shown = lab.exec(B, warning.command("systemctl status").split(), check=False).stdout
    report.expect("ConditionPathExists=/nonexistent" in shown, "the hint shows the condition")
    lab.exec(B, ["rm", str(SKIPPING_DROP_IN)])
    warning.type("systemctl daemon-reload")
    lab.wait(lambda: not hints.codes(lab, B), PATIENCE_SECONDS, "b to have no warning")


def package_unpacked(lab: Lab, report: Report) -> None:
    packaging.put_higher_version(lab, B)
    lab.exec(B, ["dpkg", "--unpack", *HIGHER_DEBS])
    for _ in ("with the old channel", "after that has stopped"):
        codes = hints.codes(lab, B)
        report.expect(codes == ["package-unfinished"], f"there is one warning: {codes}")
        applied = lab.exec(B, ["keel", "spec", "apply"], check=False)
        report.expect("--fix-broken" in applied.stderr, "`keel spec apply` reports no success")
        lab.exec(B, ["systemctl", "restart", "keel-passes.socket", "keel-channel"])
    hints.expect_raised(lab, report, B, "package-unfinished").type("apt-get", answer="y")
    lab.wait(lambda: not hints.codes(lab, B), PATIENCE_SECONDS, "b to have no warning")
    mesh.wait_until_whole(lab, EVERYONE)


def worker_broken(lab: Lab, report: Report) -> None:
    for fault, cause in WORKER_FAULTS.items():
        lab.exec(B, ["sh", "-ec", fault])
        warning = hints.expect_raised(lab, report, B, "channel-fails")
        said = " ".join(lab.exec(B, ["keel", "mesh", "status"], check=False).stdout.split())
        report.expect(cause in said, f"the status has the cause {cause}")
        lab.exec(B, ["sh", "-ec", f"rm -f {WORKER_DROP_IN}; systemctl daemon-reload"])
        warning.type("systemctl restart")
        warning.expect_cleared()
        lab.wait(lambda: is_worker_active(lab), PATIENCE_SECONDS, "the worker to start")


def is_worker_active(lab: Lab) -> bool:
    return lab.exec(B, ["systemctl", "is-active", "keel-passes"], check=False).returncode == 0


def without_dbus(lab: Lab, report: Report) -> None:
    """The package needs D-Bus, so only its service can be missing."""
    lab.exec(B, ["mkdir", "-p", CHECKS])
    lab.exec(B, ["ln", "-s", "/usr/bin/true", f"{CHECKS}/nothing"])
    spec = lab.exec(B, ["cat", SPEC]).stdout
    lab.exec(B, ["sh", "-ec", f"chown nobody: {SPEC}; chmod 600 {SPEC}"])
    append = ["sh", "-ec", f"cat >> {SPEC}"]
    lab.exec(B, append, input="monitor: {channels: [{type: command, argv: [/usr/bin/true]}]}\n")
    lab.exec(B, ["systemctl", "stop", "dbus.socket", "dbus.service"])
    for command in ("keel mesh checks", "keel mesh etcd alert --test"):
        done = lab.exec(B, command.split(), check=False)
        said = " ".join((done.stdout + done.stderr).split())
        report.expect("systemctl start dbus" in said, f"{command} names D-Bus: {said}")
    lab.exec(B, ["systemctl", "start", "dbus"])
    lab.exec(B, ["keel", "mesh", "checks"])
    lab.exec(B, ["keel", "mesh", "etcd", "alert", "--test"])
    lab.put(B, SPEC, spec)
    lab.exec(B, ["rm", "-r", CHECKS])


def directory_opened(lab: Lab, report: Report) -> None:
    for change in (["chmod", "755"], ["chown", "nobody"]):
        lab.exec(B, [*change, "/var/lib/keel/mesh"])
        warning = hints.expect_raised(lab, report, B, "file-exposed")
        warning.type("chown")
        warning.expect_cleared()
