"""A member is removed. An unconfirmed removal is undone after a cut SSH session, a kill or a
reboot. `keel spec apply` changes the port, the endpoint and the MTU. The members confirm one
change, the operator confirms another, and the timer undoes a change that the firewall blocks."""

from __future__ import annotations

import json
import subprocess
import time
from datetime import datetime
from functools import partial
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import WIREGUARD_PORT, Mode, Name, names, node
from netns.scenario import Report
from netns.steps import mesh

NAME = "mesh_remove"
LINK = "125ms,12.5ms,1%"
MEMBERS = 4
MODE = Mode.CLOUD
JOINED = True

A, B, C, D = EVERYONE = names(4)
REFUSED, INCOMPLETE = 3, 4
GONE_SECONDS = 15.0  # a requirement: the peer is removed within this time
SHORT_SECONDS, LONGER_SECONDS = 40, 90
"""The confirmation timeouts that a drop-in sets on b and c. a keeps keel's default. The checks
during the longer timeout take about 22 s on a busy machine."""
SHORT = "/etc/systemd/system/keel-window.timer.d/short.conf"
POLL_SECONDS = 0.005
LATE_SECONDS = 15.0  # between starting the timer and writing the record, on a busy machine
PAUSE_SECONDS = 4.0
MOVED, SHUT = 51999, 52000
"""b's new port, and a port that c's firewall blocks."""
LARGER_MTU = 1400
SHUT_RULES = f"""\
table inet shut {{
  chain input {{ type filter hook input priority filter; udp dport {SHUT} drop; }}
  chain output {{ type filter hook output priority filter; udp sport {SHUT} drop; }}
}}
"""
KEY = "/root/.ssh/id_ed25519"
SSH = ["ssh", "-o", "StrictHostKeyChecking=no", "-o", "BatchMode=yes", "-o", "ConnectTimeout=20"]


def run(lab: Lab, report: Report) -> None:
    mesh.wait_until_whole(lab, EVERYONE)
    keys = {name: key_of(lab, name) for name in EVERYONE}
    removed(lab, report, keys[D])
    armed = (cut_ssh(lab, report, keys), killed(lab, report, keys))
    rebooted(lab, report, keys)
    for name, subject, begun in armed:
        lab.wait(
            partial(has_peer, lab, name, keys[subject]),
            PATIENCE_SECONDS,
            f"{name} to have its peer again",
        )
        lab.wait(
            partial(timer_undid, lab, name, subject),
            PATIENCE_SECONDS,
            f"{name}'s timer to log the undo",
        )
        seconds = time.monotonic() - begun
        report.note(f"{name}: the timer undid the change within {seconds:.0f} s")
    mesh.wait_until_whole(lab, (A, B, C))
    left = [name for name in (A, B, C) if pending_change(lab, name)]
    report.expect(not left, "no change is pending, and all three members are up")
    lab.exec(B, ["keel", "mesh", "sync"])  # b was cut off, and signs nothing until it has synced
    end_sessions(lab, B)
    lengthen(lab, B)
    shorten(lab, C, SHORT_SECONDS)
    begun, command = apply_blocked_port(lab, C)
    confirmed_by_members(lab, report)
    confirmed_by_the_operator(lab, report)
    undone(lab, report, begun, command)
    mesh.wait_until_whole(lab, (A, B, C))


def end_sessions(lab: Lab, name: Name) -> None:
    """End the SSH sessions whose path was cut. While they linger, only the operator can confirm a
    change."""
    lab.exec(name, ["pkill", "-x", "sshd-session"], check=False)
    lab.wait(
        lambda: not lab.exec(name, ["pgrep", "-x", "sshd-session"], check=False).stdout,
        PATIENCE_SECONDS,
        f"{name}'s SSH sessions to end",
    )


def apply_blocked_port(lab: Lab, name: Name) -> tuple[float, subprocess.Popen[str]]:
    """Apply a port that the node's firewall blocks. No member responds, so the timer undoes it."""
    lab.exec(name, ["nft", "-f", "-"], input=SHUT_RULES)
    edit(lab, name, "port", WIREGUARD_PORT, SHUT)
    command = lab.popen(name, ["keel", "spec", "apply", "--json"])
    wait_for_pending(lab, name)
    return time.monotonic(), command


def confirmed_by_members(lab: Lab, report: Report) -> None:
    """b changes its port and endpoint. The members' responses confirm the change."""
    edit(lab, B, "port", WIREGUARD_PORT, MOVED)
    edit(lab, B, "endpoints", WIREGUARD_PORT, MOVED)
    changed = json.loads(lab.exec(B, ["keel", "spec", "apply", "--json"]).stdout)["changed"]
    report.expect(
        len(changed) == 2 and not pending_change(lab, B), f"a confirmed b's change: {changed}"
    )
    new = f"{node(B).hosts[0]}:{MOVED}"
    took = lab.wait(
        lambda: endpoint_of(lab, A, B) == (new, "static"),
        PATIENCE_SECONDS,
        "a to have b's new endpoint",
    )
    report.note(f"a has b at {new} {took:.1f} s later")
    timer = lab.exec(B, ["systemctl", "is-active", "keel-window.timer"], check=False).stdout
    report.expect(timer == "inactive\n", "b's timer is gone")
    same = lab.exec(B, ["keel", "diff"], check=False)
    report.expect(same.returncode == 0, "b matches its spec")


def confirmed_by_the_operator(lab: Lab, report: Report) -> None:
    """A change made over SSH is confirmed by a new session, not by the members."""
    there = [*SSH, f"root@{mesh.status(lab, B)['self']['address']}"]
    edit(lab, B, "mtu", 1280, LARGER_MTU)
    done = lab.exec(A, [*there, "keel", "spec", "apply"], check=False)
    asked = done.returncode == INCOMPLETE and "keel network confirm" in done.stderr
    report.expect(asked, f"b's MTU over SSH: exit {done.returncode}: {done.stderr.splitlines()}")
    report.expect(mtu_of(lab, B) == LARGER_MTU, f"b's MTU is {LARGER_MTU} until the timeout")
    lab.exec(A, [*there, "keel", "network", "confirm"])
    report.expect(not pending_change(lab, B), "a new SSH session confirmed the change")
    again = lab.exec(A, [*there, "keel", "network", "undo"], check=False)
    kept = (again.returncode, mtu_of(lab, B)) == (0, LARGER_MTU)
    report.expect(kept, f"there is nothing to undo: {again.stdout.strip()}")
    edit(lab, B, "mtu", LARGER_MTU, 1280)
    lab.exec(A, [*there, "keel", "spec", "apply"], check=False)
    lab.exec(A, [*there, "keel", "network", "undo"])
    report.expect(mtu_of(lab, B) == LARGER_MTU, "`keel network undo` restored the MTU")


def undone(lab: Lab, report: Report, begun: float, command: subprocess.Popen[str]) -> None:
    """The timer undoes c's change, and `keel diff` shows the difference from the spec."""
    out, _ = command.communicate(timeout=PATIENCE_SECONDS)
    document = json.loads(out)
    rule = document.get("rule")
    report.expect(
        command.returncode == REFUSED and rule in ("window-unconfirmed", "window-none"),
        f"c: {document.get('summary')}, {time.monotonic() - begun:.0f} s after the change",
    )
    port = lab.exec(C, ["wg", "show", "keel0", "listen-port"]).stdout.strip()
    report.expect(port == str(WIREGUARD_PORT), f"c listens on {port} as before")
    differs = lab.exec(C, ["keel", "diff"], check=False)
    shown = differs.returncode == 1 and str(SHUT) in differs.stdout
    report.expect(shown, f"c's diff: {differs.stdout.strip()}")


def edit(lab: Lab, name: Name, key: str, old: int, new: int) -> None:
    """Replace a number in one line of the node's spec."""
    lab.exec(name, ["sed", "-i", f"/ {key}:/s/{old}/{new}/", "/etc/keel/spec.yaml"])


def endpoint_of(lab: Lab, watcher: Name, name: Name) -> tuple[str, str]:
    found = next(one for one in mesh.status(lab, watcher)["members"] if one["name"] == name)
    return found["endpoint"], found["endpoint_source"]


def mtu_of(lab: Lab, name: Name) -> int:
    return int(lab.exec(name, ["cat", "/sys/class/net/keel0/mtu"]).stdout)


def removed(lab: Lab, report: Report, key: str) -> None:
    """a removes d while c is off. b drops d at once, and c drops d after its boot."""
    lab.kill(C)
    lab.wait(lambda: D in seen(lab, A), PATIENCE_SECONDS, "a to see d")
    command = lab.popen(A, ["keel", "mesh", "remove", D, "--json"])
    wait_for_pending(lab, A)
    begun = time.monotonic()
    for name in (A, B):
        lab.wait(partial(has_no_peer, lab, name, key), PATIENCE_SECONDS, f"{name} to drop d's peer")
        took = time.monotonic() - begun
        report.expect(took <= GONE_SECONDS, f"{name} removed d's peer within {took:.1f} s")
    done = json.loads(command.communicate(timeout=PATIENCE_SECONDS)[0])
    report.expect(has_no_peer(lab, A, key), "a has closed the tunnel through which it told d")
    sent = (done["mesh_wide"], done["told"], done["not_told"]) == (True, [B], [C])
    report.expect(sent, f"a removed d, notified {done['told']}, and missed {done['not_told']}")
    lab.start(C)
    took = lab.wait(partial(has_no_peer, lab, C, key), PATIENCE_SECONDS, "c to drop d's peer")
    report.expect(D not in seen(lab, C), f"c learned of the removal {took:.0f} s after its boot")
    log = json.loads(lab.exec(A, ["keel", "mesh", "log", "--json"]).stdout)["events"]
    output = [one["text"] for one in log if one["command"] == f"keel mesh remove {D}"]
    report.expect(
        output == [f"{D} was removed", "done"], f"a's log has the removal and the command: {output}"
    )


def cut_ssh(lab: Lab, report: Report, keys: dict[Name, str]) -> tuple[Name, Name, float]:
    """An operator logs in from a to b, and removes a. That cuts the SSH session."""
    shorten(lab, B, SHORT_SECONDS)
    address = mesh.status(lab, B)["self"]["address"]
    lab.exec(A, ["bash", "-c", f"mkdir -p /root/.ssh && ssh-keygen -q -t ed25519 -N '' -f {KEY}"])
    public = lab.exec(A, ["cat", f"{KEY}.pub"]).stdout
    lab.put(B, "/root/.ssh/authorized_keys", public, mode=0o600)
    whole = partial(ssh_works, lab, address)
    lab.wait(whole, PATIENCE_SECONDS, "a to have an SSH session on b")
    session = lab.popen(A, [*SSH, f"root@{address}", "keel", "mesh", "remove", A])
    wait_for_pending(lab, B)
    begun = time.monotonic()
    found = pending_change(lab, B)
    report.expect(bool(found["why"]), f"only the operator can confirm on b: {found['why']}")
    lab.wait(partial(has_no_peer, lab, B, keys[A]), PATIENCE_SECONDS, "b to drop a's peer")
    report.expect(not ssh_works(lab, address, 3), "the SSH session's path is cut")
    session.kill()
    return B, A, begun


def killed(lab: Lab, report: Report, keys: dict[Name, str]) -> tuple[Name, Name, float]:
    """c's command is killed with SIGKILL while it waits for the other members to respond."""
    shorten(lab, C, LONGER_SECONDS)
    begun = armed_and_cut(lab, C, B)
    lab.wait(partial(has_no_peer, lab, C, keys[B]), PATIENCE_SECONDS, "c to drop b's peer")
    lab.exec(C, ["pkill", "-KILL", "-f", "keel mesh remove"])
    lab.heal(C)
    report.expect(
        has_no_peer(lab, C, keys[B]), "c's command was killed, and b's peer is still removed"
    )
    for argv in (["mesh", "invite"], ["mesh", "remove", A], ["mesh", "leave", "--yes"]):
        done = lab.exec(C, ["keel", *argv, "--json"], check=False)
        rule = json.loads(done.stdout).get("rule")
        refused = (done.returncode, rule) == (3, "window-open")
        report.expect(refused, f"c: keel {' '.join(argv)} is refused: {rule}")
    shown = mesh.status(lab, C)["window"] or {}
    report.expect(shown.get("member") == B, f"c's status shows the pending change: {shown}")
    return C, B, begun


def due(lab: Lab) -> float:
    """Return the Unix time at which a's undo timer fires."""
    argv = ["systemctl", "list-timers", "--output=json", "keel-window.timer"]
    (timer,) = json.loads(lab.exec(A, argv).stdout)
    return float(timer["next"]) / 1e6


def rebooted(lab: Lab, report: Report, keys: dict[Name, str]) -> None:
    """a loses power while a removal is pending. The next boot restores c's peer."""
    before = records(lab, A)
    armed_and_cut(lab, A, C)
    armed = due(lab)
    time.sleep(PAUSE_SECONDS)
    lab.exec(A, ["systemctl", "daemon-reload"])  # as a package's installation does
    late = due(lab) - datetime.fromisoformat(pending_change(lab, A)["ends"]).timestamp()
    delay = due(lab) - armed
    argv = ["systemctl", "show", "keel-window.timer", "--property=AccuracyUSec"]
    exact = abs(late) < LATE_SECONDS and "=1s" in lab.exec(A, argv).stdout
    report.expect(exact, f"a's timer fires {late:+.1f} s after the recorded deadline")
    kept = abs(delay) < PAUSE_SECONDS / 2
    report.expect(kept, f"a daemon-reload delayed the timer by {delay:+.1f} s")
    lab.kill(A)
    report.expect(bool(pending_change(lab, A)), "a loses power while the change is pending")
    lab.start(A)
    lab.heal(A)
    took = lab.wait(
        partial(has_peer, lab, A, keys[C]), PATIENCE_SECONDS, "a to have c's peer again"
    )
    same = records(lab, A) == before and not pending_change(lab, A)
    report.expect(same, f"a undid the change {took:.0f} s after its boot, and signed nothing")


def armed_and_cut(lab: Lab, name: Name, subject: Name) -> float:
    """Start `keel mesh remove`, and cut the node off once the change is pending. Return the time of
    the cut."""
    lab.popen(name, ["keel", "mesh", "remove", subject])
    wait_for_pending(lab, name)
    lab.cut(name)
    return time.monotonic()


def wait_for_pending(lab: Lab, name: Name) -> None:
    """Wait for a pending change, polling fast enough to act on it."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not pending_change(lab, name):
        if time.monotonic() > deadline:
            raise TimeoutError(f"{name} has no pending change")
        time.sleep(POLL_SECONDS)


def shorten(lab: Lab, name: Name, seconds: int) -> None:
    text = f"[Timer]\nOnActiveSec=\nOnActiveSec={seconds}s\n"
    lab.put(name, SHORT, text)
    lab.exec(name, ["systemctl", "daemon-reload"])


def lengthen(lab: Lab, name: Name) -> None:
    """Restore keel's default timeout, so that even a busy machine confirms in time."""
    lab.exec(name, ["rm", SHORT])
    lab.exec(name, ["systemctl", "daemon-reload"])


def pending_change(lab: Lab, name: Name) -> dict[str, Any]:
    return mesh.record(lab, name, "window.json")


def timer_undid(lab: Lab, name: Name, subject: Name) -> bool:
    return f"Undid the removal of {subject}." in lab.journal(name, "--unit", "keel-window.service")


def records(lab: Lab, name: Name) -> set[str]:
    """Return the names of the roster's records, except the self records, which are renewed."""
    place = lab.machine(name).disk / "root" / mesh.STATE / "roster"
    return {path.name for path in place.iterdir() if b"keel.self" not in path.read_bytes()}


def seen(lab: Lab, name: Name) -> list[str]:
    return [member["name"] for member in mesh.status(lab, name)["members"]]


def key_of(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["wg", "show", "keel0", "public-key"]).stdout.strip()


def has_peer(lab: Lab, name: Name, key: str) -> bool:
    return key in lab.exec(name, ["wg", "show", "keel0", "peers"], check=False).stdout


def has_no_peer(lab: Lab, name: Name, key: str) -> bool:
    """Whether the interface exists and does not have the peer."""
    done = lab.exec(name, ["wg", "show", "keel0", "peers"], check=False)
    return done.returncode == 0 and key not in done.stdout


def ssh_works(lab: Lab, address: str, seconds: int = 20) -> bool:
    try:
        return (
            lab.exec(A, [*SSH, f"root@{address}", "true"], check=False, timeout=seconds).returncode
            == 0
        )
    except subprocess.TimeoutExpired:
        return False
