"""The command `keel mesh checks`."""

from collections.abc import Sequence

from keel.cli import render
from keel.cli.command_types import Report, argument, flag, reads, report
from keel.mesh.monitoring.deciding.check_results import CheckResult, failing
from keel.mesh.monitoring.observing import check_runner
from keel.ports import Host, attempts
from keel.results.errors import Exit

WAIT_PAUSE_SECONDS = 2.0
NO_CHECKS = "Nothing to do: /etc/keel/checks.d has no checks."


@reads(
    "keel mesh checks --wait 5m",
    argument("names", "CHECK", "run only these checks", nargs="*"),
    argument("--wait", "TIME", "repeat the checks until all of them pass, for at most TIME"),
    flag("--quiet", "print neither the progress nor the results"),
)
def checks(host: Host, *, names: Sequence[str], wait: str | None, quiet: bool) -> Report:
    """Run the checks of your own services on this node now, and show their results.

    A check is a program in /etc/keel/checks.d that only root can change. Like the Monitoring
    Plugins, it prints one line, and exits with 0 for ok, 1 for a warning, 2 for critical, or 3 for
    unknown. A check that takes more than 30 seconds is unknown.

    keel runs this command every minute (keel-mesh-checks.service). A check that is not ok causes a
    warning in `keel mesh status`, and an alert.

    The exit status is 1 if a check is not ok. With --wait, it is 4 if the time runs out.
    """
    if not quiet:
        host.console.waiting("Running the checks")
    if wait is None:
        results = check_runner.run(host, names)
    else:
        results = _wait(host, names, wait, quiet=quiet)
    rows = [{"name": one.name, "state": one.state, "text": one.text} for one in results]
    text = render.table(("CHECK", "STATE", "TEXT"), rows) if rows else NO_CHECKS
    failed = ", ".join(result.name for result in failing(results))
    exit = Exit.DIFFERS if failed else Exit.DONE
    notes = []
    if failed and wait is not None:
        exit = Exit.INCOMPLETE
        notes.append(f"timed out while waiting for {failed}")
    if rows and not host.files.exists(host.paths.genesis):
        notes.append("keel does not run these checks automatically until this node is in a mesh")
    return report("keel.checks/1", "" if quiet else text, checks=rows, notes=notes, exit=exit)


def _wait(host: Host, names: Sequence[str], time: str, *, quiet: bool) -> tuple[CheckResult, ...]:
    """Return the results of the first run in which all checks pass, or else of the last run."""
    from keel.cli.invite import parse_life  # Slow to import.

    seconds = parse_life(time, "--wait").total_seconds()
    for _ in attempts(host.clock, seconds, pause=WAIT_PAUSE_SECONDS):
        results = check_runner.run(host, names)
        if not (failed := failing(results)):
            break
        if not quiet:
            host.console.waiting(f"Waiting for {failed[0].name}")
    return results
