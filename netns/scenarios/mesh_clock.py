"""Wrong clocks. keel creates no mesh in 2002, and does not mistake a suspend for a wrong clock. A
join with a wrong clock is refused with both times, and succeeds once the clock is correct. Status
shows a member's clock offset."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta

from netns import clock
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Mode, names
from netns.scenario import Report
from netns.steps import mesh

NAME = "mesh_clock"
LINK = "5ms,0ms,0%"
MEMBERS = 2
MODE = Mode.CLOUD
FAMILY = Family.IPV4

A, B = EVERYONE = names(2)
DONE, REFUSED = 0, 3
SLEPT_SECONDS = 600
LINK_ALLOWANCE = timedelta(seconds=60)
TIMES = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")


def run(lab: Lab, report: Report) -> None:
    create_in_2002(lab, report)
    mesh.create(lab, A)
    token = mesh.invite(lab, A)
    invite = f"invites/{mesh.invite_of(token)}.json"
    before = mesh.record(lab, A, invite)
    for offset, apart in (
        ("+10m", timedelta(minutes=10)),
        ("-10m", timedelta(minutes=-10)),
        ("@1970-01-01 00:00:00", datetime(1970, 1, 1, tzinfo=UTC) - datetime.now(UTC)),
    ):
        tried = mesh.try_join(lab, B, token, clock=offset)
        refused = (tried.exit, tried.rule) == (REFUSED, "join-clock")
        report.expect(refused, f"b's clock at {offset}: {tried}")
        report.expect(names_both(tried, apart), "the error shows both clocks")
        report.expect(mesh.record(lab, A, invite) == before, "the invite is not claimed")
    tried = mesh.try_join(lab, B, token)
    report.expect(tried.exit == DONE, f"the same command with the right clock: {tried}")
    mesh.wait_until_whole(lab, EVERYONE)
    suspended(lab, report)
    offset_in_status(lab, report)


def create_in_2002(lab: Lab, report: Report) -> None:
    """A node whose clock is in 2002, as after a battery failure, cannot create a mesh."""
    create = clock.shifted(["keel", "mesh", "create", "--json"], "@2002-01-01 00:00:00")
    done = lab.exec(A, create, check=False)
    report.expect(done.returncode == REFUSED, f"create is refused in 2002: {done.stdout}")
    left = lab.exec(A, ["find", "/var/lib/keel", "-type", "f"], check=False).stdout
    report.expect(not left, f"the refusal leaves no file: {left}")


def suspended(lab: Lab, report: Report) -> None:
    """Simulate a suspend of ten minutes: only the wall clock and the boot time advance."""
    slept = ["unshare", "--map-root-user", "--time", f"--boottime={SLEPT_SECONDS}", "--fork"]
    doctor = [*slept, *clock.shifted(["keel", "mesh", "doctor", "--json"], f"+{SLEPT_SECONDS}s")]
    lab.wait(
        lambda: knows_other_clocks(lab.exec(A, doctor).stdout),
        PATIENCE_SECONDS,
        "a to compare its clock with b's",
    )
    found = json.loads(lab.exec(A, doctor).stdout)["clock"]
    report.expect(found["right"], f"after a suspend a's clock is right: {found}")


def knows_other_clocks(document: str) -> bool:
    return bool(json.loads(document)["clock"]["heard"])


def names_both(tried: mesh.Attempt, apart: timedelta) -> bool:
    """Whether the error shows the inviter's time, and then a time that differs by `apart`."""
    clocks = [datetime.fromisoformat(text) for text in TIMES.findall(str(tried))]
    if len(clocks) != 2:
        return False
    inviters, joiners = clocks
    slack = LINK_ALLOWANCE + timedelta(seconds=tried.seconds)
    right = abs(datetime.now(UTC) - inviters) < slack
    return right and abs(joiners - inviters - apart) < slack


def offset_in_status(lab: Lab, report: Report) -> None:
    """b's clock is two minutes ahead, and status on a shows the offset."""
    clock.shift(lab, B, "+2m")
    lab.exec(B, ["systemctl", "restart", "keel-channel.service"])
    lab.wait(lambda: 100 < offset(lab) < 130, PATIENCE_SECONDS, "status to show the offset")
    found = mesh.status(lab, A)
    codes = [warning["code"] for warning in found["warnings"]]
    report.expect("clock-off" in codes, f"a sees b's clock {offset(lab):.0f} s ahead, and warns")
    clock.restore(lab, B)
    lab.exec(B, ["systemctl", "restart", "keel-channel.service"])
    lab.wait(lambda: abs(offset(lab)) < 5, PATIENCE_SECONDS, "the clocks to agree again")
    report.note("the clocks agree again")


def offset(lab: Lab) -> float:
    (member,) = mesh.status(lab, A)["members"]
    return float(member["clock_offset_seconds"] or 0)
