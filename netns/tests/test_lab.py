"""Tests the lab on this machine's kernel. Requires root and the image. Run `make lab-test`."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from netns.machines.lab import ExecFailed, Lab, LabError, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS, SHORT_PATIENCE_SECONDS, output
from netns.machines.state import BASE, started
from netns.network import sysctls
from netns.network.link import Counters
from netns.network.topology import names, node
from netns.steps import underlay
from netns.steps.repository import install, offer

A, B = names(2)
CAP_SYS_TIME = 25
LAB = Path(__file__).parent.parent / "lab"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab(f"test-{os.getpid()}") as found:
        found.up(members=2)
        yield found


def lab_command(lab: Lab, *argv: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    environment = {**os.environ, "KEEL_LAB": lab.instance}
    return subprocess.run(
        [LAB, *argv],
        env=environment,
        input=stdin,
        capture_output=True,
        check=False,
        timeout=PATIENCE_SECONDS,
    )


def test_exec_passes_input_output_and_exit_code_through(lab: Lab) -> None:
    script = "cat; echo problem >&2; exit 7"
    done = lab_command(lab, "exec", "a", "--", "sh", "-c", script, stdin=b"\x00\xffbytes")
    assert (done.stdout, done.stderr, done.returncode) == (b"\x00\xffbytes", b"problem\n", 7)


def test_exec_runs_as_root_in_a_clean_environment(lab: Lab) -> None:
    environment = lab.exec(A, ["env"]).stdout.splitlines()
    assert sorted(line.split("=")[0] for line in environment) == ["HOME", "LANG", "PATH", "TERM"]
    assert lab.exec(A, ["sh", "-c", "hostname; id -u; pwd"]).stdout == "a\n0\n/\n"


def test_exec_has_no_more_rights_than_the_appliance(lab: Lab) -> None:
    """In particular, a command cannot set the clock, which is shared with this machine."""
    bounding = "grep CapBnd /proc/1/status; grep CapEff /proc/self/status"
    systemds, ours = (
        int(one.split()[1], 16) for one in lab.exec(A, ["sh", "-c", bounding]).stdout.splitlines()
    )
    assert ours == systemds
    assert not ours >> CAP_SYS_TIME & 1


def test_the_error_of_a_failed_command_has_the_appliance_and_the_output(lab: Lab) -> None:
    with pytest.raises(ExecFailed, match=r"a: sh -c echo no >&2; exit 3: exit status 3\nno"):
        lab.exec(A, ["sh", "-c", "echo no >&2; exit 3"])


def test_a_timeout_kills_the_command_on_the_appliance(lab: Lab) -> None:
    with pytest.raises(subprocess.TimeoutExpired):
        lab.exec(A, ["sleep", "4711"], timeout=0.5)
    assert lab.exec(A, ["pgrep", "-f", "sleep 4711"], check=False).returncode == 1


def test_an_appliance_reaches_neither_this_machine_nor_its_network(lab: Lab) -> None:
    assert lab.exec(A, ["ip", "route", "get", "192.0.2.1"], check=False).returncode != 0
    links = lab.exec(A, ["sh", "-c", "ls /sys/class/net"]).stdout.split()
    assert sorted(links) == ["lo", "wan0"]


@pytest.mark.parametrize("unprivileged", [True, False])
def test_an_appliance_boots_with_debians_network_settings(lab: Lab, unprivileged: bool) -> None:
    wanted = sysctls.KERNEL | {
        sysctls.CONGESTION_CONTROL: sysctls.algorithm(),
        "net.ipv4.conf.wan0.rp_filter": "2",
    }
    own = ["sysctl", *sysctls.KERNEL, *sysctls.PACKAGED, sysctls.CONGESTION_CONTROL]
    before = output(own)
    lab.kill(B)
    lab.start(B, unprivileged=unprivileged)
    values = lab.exec(B, ["sysctl", "-n", *wanted]).stdout.replace("\t", " ").splitlines()
    assert dict(zip(wanted, values, strict=True)) == wanted
    assert output(own) == before


def test_the_error_for_an_unknown_appliance_lists_the_valid_names(lab: Lab) -> None:
    done = lab_command(lab, "kill", "z")
    assert done.returncode == 3
    assert done.stderr == b"lab: error: appliance 'z' does not exist\nhint: use one of a, b\n"


def test_up_does_not_disturb_a_lab_that_is_up(lab: Lab) -> None:
    done = lab_command(lab, "up", "--no-join")
    assert done.returncode == 3
    assert b"is already up\nhint: remove it with `netns/lab down`\n" in done.stderr
    assert lab.running(A)


def test_exec_on_an_appliance_that_is_off_advises_start(lab: Lab) -> None:
    lab.kill(B)
    done = lab_command(lab, "exec", "b", "--", "true")
    expected = b"lab: error: appliance b is not running\nhint: run `netns/lab start b`\n"
    assert done.stderr == expected
    assert lab_command(lab, "start", "b").returncode == 0
    assert lab.running(B)


def test_a_reboot_shuts_the_appliance_down_cleanly(lab: Lab) -> None:
    before = lab.exec(B, ["cat", "/proc/sys/kernel/random/boot_id"]).stdout
    lab.reboot(B)
    assert lab.running(B)
    assert before != lab.exec(B, ["cat", "/proc/sys/kernel/random/boot_id"]).stdout
    assert "Reached target poweroff.target" in lab.journal(B)


def test_a_capture_holds_what_the_underlay_carried_and_the_counters_agree(lab: Lab) -> None:
    before = lab.counters().get((A, B), Counters()).carried
    capture = lab.capture(B, filter="icmp")
    lab.exec(A, ["ping", "-c", "20", "-i", "0.01", node(B).hosts[0]])
    lab.wait(lambda: underlay.inspect(capture.path).packets >= 40, 60, "tcpdump to catch up")
    text = output(["tcpdump", "-n", "-r", str(capture.stop())])
    assert text.count("ICMP echo request") == 20
    assert lab.counters()[A, B].carried - before >= 20


def test_a_link_carries_a_flood_without_loss(lab: Lab) -> None:
    flood = ["ping", "-q", "-f", "-c", "5000", "-l", "50", node(B).hosts[0]]
    assert " 0% packet loss" in lab.exec(A, flood).stdout


def test_files_can_be_put_into_an_appliance(lab: Lab, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("tree")
    lab.put(A, "/root/deep/file", "text", mode=0o600)
    lab.put_tree(A, tmp_path, "/root/tree")
    argv = ["sh", "-c", "cat /root/deep/file /root/tree/file; stat -c %a /root/deep/file"]
    assert lab.exec(A, argv).stdout == "texttree600\n"


def test_collect_failure_saves_the_journals_and_keels_state(lab: Lab, tmp_path: Path) -> None:
    lab.put(A, "/var/lib/keel/mesh/genesis", "x")
    lab.exec(A, ["logger", "something happened"])
    lab.exec(A, ["journalctl", "--sync"])
    directory = lab.collect_failure(tmp_path)
    assert "something happened" in (directory / "a/journal").read_text()
    assert (directory / "a/var-lib-keel/mesh/genesis").read_text() == "x"
    assert "node:\n  name: b\n" in (directory / "b/etc-keel/spec.yaml").read_text()
    assert lab.describe() in (directory / "link").read_text()


def test_a_timeout_names_what_was_awaited(lab: Lab) -> None:
    assert lab.wait(lambda: True, 1, "nothing") < 1
    with pytest.raises(TimeoutError, match=r"timed out after 0.3 s waiting for a miracle"):
        lab.wait(lambda: False, 0.3, "a miracle")


def test_load_restores_a_saved_lab_and_down_leaves_nothing() -> None:
    with Lab(f"save-{os.getpid()}") as lab:
        lab.up(members=2)
        lab.exec(B, ["sh", "-c", "echo 1 > /root/file; mkdir -p /opt/x; rm /etc/motd"])
        lab.cut(B)
        lab.save(lab.instance)
        lab.exec(B, ["sh", "-c", "echo 2 > /root/file; echo > /etc/motd"])
        try:
            lab.load(lab.instance)
            check = "cat /root/file; ls -d /opt/x; ls /etc/motd"
            done = lab.exec(B, ["sh", "-c", check], check=False)
            assert done.stdout == "1\n/opt/x\n"
            assert lab.state().qualities[A, B].cut
        finally:
            forget_snapshot(lab.instance)
        pid = lab.state().anchor_pid
        lab.down()
    assert not Path(f"/proc/{pid}").exists()
    assert not list(BASE.glob(f"*{lab.instance}*"))
    find = "mount -t cgroup2 cgroup2 /mnt && ls /mnt"
    groups = output(["unshare", "--mount", "sh", "-c", find])
    assert lab.instance not in groups
    assert lab.instance not in Path("/proc/self/mounts").read_text()


def test_down_succeeds_without_a_lab_and_load_fails_without_a_snapshot() -> None:
    lab = Lab(f"none-{os.getpid()}")
    lab.down()
    with pytest.raises(LabError, match="hint: create it with `netns/lab save nothing`"):
        lab.load("nothing")
    with pytest.raises(LabError, match="is not up"):
        lab.state()


def test_a_failed_up_leaves_nothing() -> None:
    lab = Lab(f"bad-{os.getpid()}")
    with pytest.raises(KeyError):
        lab.up(members=1, base="nonsense")
    assert not list(BASE.glob(f"*{lab.instance}*"))


def test_packages_install_offline_in_a_booted_appliance_that_lacks_them() -> None:
    with Lab(f"bare-{os.getpid()}") as lab:
        lab.up(members=1, base="bare")
        assert lab.exec(A, ["which", "etcd", "python3"], check=False).stdout == ""
        offer(lab, A)
        install(lab, A, "etcd-server", "python3-cryptography")
        assert lab.exec(A, ["systemctl", "is-active", "etcd"]).stdout == "active\n"


def test_an_interrupted_start_leaves_no_anchor(tmp_path: Path) -> None:
    """The anchor's set-up is held until the process that would report the anchor is dead."""
    held, released = tmp_path / "held", tmp_path / "released"
    shell = tmp_path / "sh"
    shell.write_text(f"#!/bin/sh\ntouch {held}\nuntil [ -e {released} ]; do sleep 0.1; done\n")
    shell.chmod(0o755)
    argv = [sys.executable, "-m", "netns.machines.anchor", "unused", "unused"]
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    waiter = Lab()
    with subprocess.Popen(argv, cwd=LAB.parents[1], env=environment) as parent:
        waiter.wait(held.exists, SHORT_PATIENCE_SECONDS, "the set-up to begin")
        anchor = int(Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text())
        parent.kill()
    released.touch()
    waiter.wait(lambda: not started(anchor), SHORT_PATIENCE_SECONDS, "the anchor to exit")
