"""Runs the checks of the operator's services, and stores their results.

Invariants:
* (R1) A check runs as root, so keel runs it only if no other user can change the file, a symbolic
  link that leads to it, or a directory above either of them.
* Each check has a unit of its own, with a low priority and with limits on its time and memory. No
  lock is held while a check runs.
* Only exit status 0 is ok. A check that hangs, crashes or cannot start is unknown.
* A result never replaces that of a run which began later.
* (R2) The processes that start a check do not have its name in their arguments. A check is often
  named after its service, and `check_procs -a NAME` would take such a process for the service.
"""

import os
import shlex
import stat
from collections.abc import Collection, Iterable
from functools import partial
from pathlib import Path

from keel.mesh.monitoring.deciding.check_results import CheckResult, CheckState
from keel.mesh.monitoring.observing import checks
from keel.mesh.monitoring.observing.checks import CheckResults, unknown
from keel.mesh.node import launcher, store
from keel.ports import Completed, Host
from keel.ports.parallel import in_parallel
from keel.results.errors import DeadlinePassed, DiskTrouble, Refused, StateCorrupt
from keel.text.foreign_text import as_text
from keel.values.record_types import replace

TIMEOUT_SECONDS = 30.0
LOCK_SECONDS = 30.0
MAX_LINKS = 40  # the kernel's limit for one path
MAX_SCRIPT_BYTES = 1 << 20
_STATES = dict(enumerate(CheckState))
_PROPERTIES = (
    "Nice=10",
    "MemoryMax=256M",
    "TasksMax=128",
    "TimeoutStopSec=5",  # A check that ignores SIGTERM must be gone before the next run.
    "KillMode=mixed",  # The timeout for a leftover child would replace the check's exit status.
    "LogLevelMax=err",  # systemd would log each start and each failure, every minute.
)
_STARTER = "keel-check"
_START = ("/bin/sh", "-c", 'IFS= read -r path && exec "$path" </dev/null', _STARTER)
"""Reads the check's path from standard input (R2). The shell's own errors begin with _STARTER."""
_PROGRAM_STARTS = (b"#!", b"\x7fELF")
_NOT_A_PROGRAM = "the file cannot be executed. A script needs a valid #! line"


def run(host: Host, only: Collection[str] = ()) -> tuple[CheckResult, ...]:
    """Run these checks, or else all checks, in parallel."""
    names, faults = checks.installed(host)
    if missing := [name for name in only if name not in names]:
        raise Refused(
            "check-missing",
            f"{host.paths.checks} has no check with the name {missing[0]}",
            "run `keel mesh checks` to run and list all checks",
        )
    chosen = [name for name in names if name in only or not only]
    started = host.clock.monotonic()
    results = in_parallel(partial(_run_one, host), chosen).values()
    if results:
        _save(host, names, (replace(result, started=started) for result in results))
    return tuple(results) if only else (*results, *faults)


def _run_one(host: Host, name: str) -> CheckResult:
    program = host.paths.checks / name
    argv = launcher.command_line(
        _START,
        description="run a check",
        seconds=TIMEOUT_SECONDS,
        options=("--pipe", *(f"--property={setting}" for setting in _PROPERTIES)),
    )
    try:
        if why := _why_not_run(host, program):
            return unknown(name, f"keel did not run the check, because {why}")
        content = _content(host, program)
        if content is not None and not content.startswith(_PROGRAM_STARTS):
            return unknown(name, _NOT_A_PROGRAM)  # The shell would run any text as a script.
        path = os.fsencode(program) + b"\n"
        done = host.proc.run(argv, stdin=path, timeout_seconds=TIMEOUT_SECONDS, check=False)
    except DiskTrouble as error:
        return unknown(name, error.summary())
    except DeadlinePassed:
        return unknown(name, f"the check timed out after {TIMEOUT_SECONDS:.0f} s")
    # Some interpreters accept CRLF, so a check that has printed its own result keeps that result.
    if done.returncode and not done.stdout.strip() and _is_script_with_crlf(content or b""):
        repair = f"sed -i --follow-symlinks 's/\\r$//' {shlex.quote(str(program))}"
        return unknown(name, f"the script has Windows line endings (CRLF). Run: {repair}")
    return _read_result(name, done)


def _why_not_run(host: Host, program: Path) -> str:
    """Return what is wrong with the program or with the way to it (R1), or "" if nothing is."""
    pending = [program]
    for _ in range(MAX_LINKS):
        path = pending.pop()
        for part in (*reversed(path.parents), path):
            if part in host.paths.root.parents:
                continue
            if target := host.files.link_target(part):
                pending.append(target)
            elif why := _wrong_access(part, host.files.access(part)):
                return why
        if not pending:
            return ""
    return f"{program} leads through too many symbolic links"


def _wrong_access(path: Path, access: tuple[int, str] | None) -> str:
    if access is None:
        return f"{path} does not exist"
    mode, owner = access
    if owner != "root":
        return f"{path} is owned by {owner} instead of root"
    if mode & (stat.S_IWGRP | stat.S_IWOTH):
        return f"other users can write to {path}"
    if not mode & stat.S_IXUSR:
        return f"{path} is not executable. Run: chmod +x {shlex.quote(str(path))}"
    return ""


def _content(host: Host, program: Path) -> bytes | None:
    try:
        return host.files.read_shared(program, max_bytes=MAX_SCRIPT_BYTES)
    except (DiskTrouble, StateCorrupt):  # for example, a large compiled program
        return None


def _is_script_with_crlf(content: bytes) -> bool:
    """The kernel treats the CR as part of the interpreter's name, or of its option."""
    return content.startswith(b"#!") and content.partition(b"\n")[0].endswith(b"\r")


def _read_result(name: str, done: Completed) -> CheckResult:
    """The text is the first line of the output, without the performance data after a `|`."""
    output = done.stdout.strip() or done.stderr.strip()
    line = output.partition(b"\n")[0].partition(b"|")[0]
    text = as_text(line.decode(errors="replace")) or "no output"
    if done.returncode == launcher.NOT_EXECUTED or done.stderr.startswith(f"{_STARTER}: ".encode()):
        return unknown(name, _NOT_A_PROGRAM)
    errors = "" if done.stdout else done.stderr.decode(errors="replace")
    if why := launcher.why_not_started(done.returncode, errors, "the check"):
        return unknown(name, why)
    if done.returncode not in _STATES:
        return unknown(name, f"the check failed with status {done.returncode}: {text}")
    return CheckResult(name=name, state=_STATES[done.returncode], text=text)


def _save(host: Host, names: Collection[str], new: Iterable[CheckResult]) -> None:
    with host.locks.hold(host.paths.checks_lock, what="the checks", wait_seconds=LOCK_SECONDS):
        by_age = sorted((*checks.load(host).values(), *new), key=lambda result: result.started)
        # The run that began last wins.
        newest = {result.name: result for result in by_age if result.name in names}
        results = CheckResults(results=tuple(newest.values()))
        store.save_optional(host, host.paths.check_results, results)
        if checks.load(host) != newest:  # /run is full. The older results may say ok.
            host.files.remove(host.paths.check_results)
