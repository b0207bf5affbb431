"""Faults that last while the operator follows a hint, and that may rightly stop its command.

A refusal is then the right result. The operator ends the fault, and reads the status again. If the
hint is still there, its command must work. An obstacle explains only one refusal of a command.
"""

import re
from enum import StrEnum

from keel.results.errors import Exit
from tests.simulation import health, hints

ONLINE = re.compile(r"bring [^.]+ online|start as many members")
STATUS_THERE = "check `keel mesh status` there"


class Obstacle(StrEnum):
    TIMEOUT = "waits until no request times out"
    COPY = "shuts down the copy"
    CLOCK = "corrects the clocks"
    DISK = "repairs the disks that hang"
    BLOCK = "lifts the blocks that the silent members show"
    SILENCE = "brings the silent members online"
    TIME = "waits, as the hint says"


def find(site, result, *, has_timed_out):
    """A clock, a disk, a block or a silence counts only if the refusal sends the operator there."""
    if result.status != Exit.REFUSED:
        return None
    named = set(re.findall(rf" on ({hints.NAME})", result.hint))
    hung = {site.name_of(machine, on=site.history[-1].machine) for machine in site.disks.hung}
    looks_there = STATUS_THERE in result.hint
    shows_clock = "timedatectl" in result.hint or (looks_there and _seen_there(site, "clock-off"))
    found = {
        Obstacle.TIMEOUT: has_timed_out,
        Obstacle.COPY: site.clones.running(),  # The copy takes requests and answers at any time.
        Obstacle.CLOCK: site.clocks.wrong() and shows_clock,
        Obstacle.DISK: named & hung,
        Obstacle.BLOCK: looks_there and _unblocks(site),
        Obstacle.SILENCE: ONLINE.match(result.hint) and _has_silent_member(site),
        Obstacle.TIME: re.search("^wait |command again after ", result.hint),
    }
    return next(filter(found.get, found), None)


def _seen_there(site, code):
    """Return the warnings with this code on the members other than the refused one."""
    others = (one for one in site.running_members() if one != site.history[-1].machine)
    warnings = (one for other in others for one in health.warnings(other, site.status(other)))
    return [warning for warning in warnings if warning.code == code]


def _unblocks(site):
    """Return the hinted commands that lift a block of a living member, with their machines."""
    return [
        (warning.machine, advice.line)
        for warning in _seen_there(site, "member-blocked")
        for advice in warning.advice
        if advice.line.startswith("mesh unblock")
        and set(site.machines_in(advice.line, on=warning.machine)) <= set(site.living_members())
    ]


def _has_silent_member(site):
    machine = site.history[-1].machine
    others = (other for other in site.living_members() if other != machine)
    return any(not site.is_on(other) or not site.reaches(machine, other) for other in others)


def remove(site, obstacle):
    site.say(f"The operator {obstacle}.")
    match obstacle:
        case Obstacle.TIMEOUT:
            site.timeouts.slow.clear()
        case Obstacle.COPY:
            site.clones.shut_down()
        case Obstacle.CLOCK:
            for machine in site.clocks.wrong():
                site.clocks.set(machine, "0")
        case Obstacle.BLOCK:
            for machine, line in _unblocks(site):
                site.type(machine, line)
        case Obstacle.SILENCE:
            site.world.net.heal()
            for machine in site.living_members():
                if not site.is_on(machine):
                    site.boot(machine)
        case Obstacle.DISK:
            for machine in sorted(site.disks.hung):
                site.disks.resume(machine)
