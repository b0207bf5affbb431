"""The checks of the operator's services: their names and their last results.

A check is a program in /etc/keel/checks.d that follows the convention of the Monitoring Plugins.
keel.mesh.monitoring.observing.check_runner runs the programs.

Invariants:
* (K1) The status and the passes only read stored results, so no check can delay them.
* A check without a recent result is unknown. Results are in /run, and their age is measured with
  the monotonic clock, so neither a reboot nor a wrong clock can make an old result look recent.
"""

import re

from keel.mesh.monitoring.deciding.check_results import CheckResult, CheckState
from keel.mesh.node import store
from keel.places.unit_names import CHECKS_UNIT
from keel.ports import Host
from keel.results.errors import DiskTrouble, ProcFailed
from keel.results.outcome import Row
from keel.text.foreign_text import as_text
from keel.values.record_types import StateRecord

MAX_CHECKS = 32
OLD_SECONDS = 300.0  # five periods of the sync, which starts the checks
_NAME = re.compile(r"\w[\w.-]{0,63}", re.ASCII)
_LEFTOVER = re.compile(r"^[.#]|~$|\.(dpkg-\w+|ucf-\w+|bak|disabled)$")
"""The files of editors and of dpkg, and the checks that the operator has switched off."""


class CheckResults(StateRecord, frozen=True, kw_only=True):
    results: tuple[CheckResult, ...] = ()


def unknown(name: str, why: str) -> CheckResult:
    return CheckResult(name=name, state=CheckState.UNKNOWN, text=as_text(why))


def installed(host: Host) -> tuple[list[str], list[CheckResult]]:
    """Return the names of the checks, and a result for the directory if a file there cannot run.

    The name of that result ends with a slash, so that it differs from the name of every check.
    """
    directory = f"{host.paths.checks.name}/"
    try:
        files = [name for name in host.files.names(host.paths.checks) if not _LEFTOVER.search(name)]
    except DiskTrouble as error:
        return [], [unknown(directory, error.summary())]
    names = [name for name in files if _NAME.fullmatch(name)]
    if len(names) > MAX_CHECKS:
        why = f"keel runs only the first {MAX_CHECKS} of {len(names)} checks"
        return names[:MAX_CHECKS], [unknown(directory, why)]
    if odd := [name for name in files if name not in names]:
        why = (
            f"rename {odd[0]!a}. Use up to 64 letters, digits, dots, hyphens and underscores, and"
            " do not begin with a hyphen"
        )
        return names, [unknown(directory, why)]
    return names, []


def load(host: Host) -> dict[str, CheckResult]:
    stored = store.load_optional(host, CheckResults, host.paths.check_results) or CheckResults()
    return {result.name: result for result in stored.results}


def current(host: Host) -> tuple[CheckResult, ...]:
    """Return what is known about each check, without running any (K1)."""
    names, faults = installed(host)
    stored = load(host) if names else {}
    now = host.clock.monotonic()
    return (*(_unless_old(name, stored.get(name), now) for name in names), *faults)


def _unless_old(name: str, last: CheckResult | None, now: float) -> CheckResult:
    if last is None or last.started > now:
        return unknown(name, "the check has not run yet")
    if (age := now - last.started) >= OLD_SECONDS:
        return unknown(name, f"{CHECKS_UNIT} has not run the check for {age / 60:.0f} minutes")
    return last


def start(host: Host) -> None:
    """Start the unit that runs the checks, and do not wait for it (K1)."""
    names, _ = installed(host)
    if not names:
        return
    try:
        host.units.start(CHECKS_UNIT, block=False)
    except ProcFailed as error:
        host.console.say(f"Failed to start {CHECKS_UNIT}: {error.summary()}")


def plan(host: Host) -> Row:
    names, _ = installed(host)
    return bool(names), "start", CHECKS_UNIT, f"start {CHECKS_UNIT} to run this node's checks"
