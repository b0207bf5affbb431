"""The `keel` command: parses the arguments, runs the command, prints, and returns an exit status.

Data goes to standard output, and everything else to standard error. keel.__main__ handles the
exceptions that are not keel's own.
"""

import contextlib
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import TextIO

from keel.cli import help_text, parser, render
from keel.cli.command_tree import TREE
from keel.cli.command_types import RESUME, Group, Report
from keel.entrypoints import chroot_guard, clone_guard
from keel.ports import Host, Locks
from keel.results.errors import (
    DeadlinePassed,
    Exit,
    KeelError,
    NotRoot,
    OutputLost,
    UsageError,
    after_change,
)
from keel.results.outcome import Plan, Planned
from keel.text import hint_steps, wrapping
from keel.values.record_types import replace

SIGINT_STATUS = 128 + 2
SIGPIPE_STATUS = 128 + 13
UNCHANGED = frozenset({Exit.USAGE, Exit.REFUSED, Exit.LOCKED, Exit.NOT_ROOT})
"""The exit statuses of a command that has changed nothing."""

MakeHost = Callable[[parser.Invocation, TextIO], Host]


def main(
    argv: Sequence[str], *, stdout: TextIO, stderr: TextIO, tree: Group = TREE, make_host: MakeHost
) -> int:
    columns = wrapping.columns_of(stderr) or wrapping.DEFAULT_COLUMNS
    if short_help := help_text.short_help(tree, argv, columns):
        _write_note(stderr, short_help)
        return Exit.USAGE
    call = None
    try:
        call = parser.parse(tree, argv)
        host = make_host(call, stderr)
        return _run(call, host, stdout, stderr)
    except KeelError as error:
        return _print_error(error, argv, stdout, stderr)
    except BrokenPipeError:
        return SIGPIPE_STATUS
    except KeyboardInterrupt:
        resume = call.command.resume if call else RESUME
        _write_note(stderr, f"keel: error: interrupted\nkeel: hint: {resume}")
        return SIGINT_STATUS
    except SystemExit as leaving:  # argparse exits after --help and --version.
        return leaving.code if isinstance(leaving.code, int) else int(Exit.INTERNAL)


def _run(call: parser.Invocation, host: Host, stdout: TextIO, stderr: TextIO) -> int:
    needs_root = call.command.needs_root and not call.command.own_files_only(call.options)
    if needs_root and not host.machine.is_root():
        raise NotRoot
    logged_status = Exit.INCOMPLETE  # An interrupted command is logged with this status.
    failed = True  # This value stays if a bug ends the command.
    try:
        if needs_root:
            chroot_guard.check(call, host)
            clone_guard.check(call, host)
        report = Report()  # A command may yield none.
        with _watching_changes(host) as watched:
            for report in _execute(call, watched):
                host.console.end()
                _print_report(report, call, stdout, stderr)
        logged_status, failed = report.exit, report.failed
    except KeelError as error:
        logged_status = error.exit
        failed = not isinstance(error, DeadlinePassed)
        if isinstance(error, UsageError):  # Make the hint refer to this command's help.
            raise UsageError(error.summary(), command=call.path) from error
        raise
    except (KeyboardInterrupt, SystemExit):
        failed = False
        raise
    finally:
        host.console.end()  # Erase the progress line before an error is printed.
        _log_command(call, host, logged_status, failed=failed)
    return int(logged_status)


@contextlib.contextmanager
def _watching_changes(host: Host) -> Iterator[Host]:
    """Treat an error as `after_change` does, if a file has changed since `Host.begin`.

    Earlier writes do not count, because a command's checks may store what other members report.
    """
    counts: list[int] = []
    try:
        yield replace(host, on_begin=lambda: counts.append(host.files.changes))
    except KeelError as error:
        has_written = bool(counts) and host.files.changes > counts[0]
        with after_change(changed=has_written and not error.is_taken_back):
            raise


def _execute(call: parser.Invocation, host: Host) -> Iterable[Report]:
    command = call.command
    options = dict(call.options)
    if command.heeds_json:
        options["as_json"] = call.json

    def reports(host: Host) -> Iterable[Report]:
        answer = command.run(host, **options)
        return [answer] if isinstance(answer, Report) else answer

    if not command.previews and options.pop("dry_run", False) and not command.read_only(options):
        return [render.plan_report(plan_command(host, lambda dry: list(reports(dry))))]
    try:
        return reports(host)
    except Planned as stop:  # The command's own preview does not cover these options.
        return [render.plan_report(stop.plan)]


class _NoLocks:
    """A dry run changes nothing, so it must neither wait for a lock nor hold one."""

    def hold(self, *_: object, **__: object) -> AbstractContextManager[None]:
        return nullcontext()


def plan_command(host: Host, command: Callable[[Host], object]) -> Plan:
    """Run a command up to its first change, without taking locks, and return its plan."""
    no_locks: Locks = _NoLocks()
    try:
        command(replace(host, dry_run=True, locks=no_locks))
    except Planned as stop:
        return stop.plan
    return Plan()


def _log_command(call: parser.Invocation, host: Host, status: Exit, *, failed: bool) -> None:
    """Record a change for `keel mesh log`, unless a systemd unit has run the command."""
    command = call.command
    options = call.options
    if not command.changes or options["dry_run"] or command.read_only(options):
        return
    if status in UNCHANGED or "INVOCATION_ID" in os.environ or not host.machine.is_root():
        return
    from keel.mesh.monitoring.alerting import command_log  # The passes and --help do not need it.

    try:
        user = os.getlogin()  # This is the user who logged in, even after sudo or su.
    except OSError:
        user = "root"
    words = filter(None, (call.path, *map(options.get, ("act", "step", "member"))))
    command_log.log_command(host, " ".join(words), user, status, failed=failed)


def _print_report(report: Report, call: parser.Invocation, stdout: TextIO, stderr: TextIO) -> None:
    if call.json:
        if report.document is not None:
            _write_data(stdout, render.json_text(report.document))
    elif text := _select_text(report, stdout, verbose=call.verbose):
        if report.lines and render.wants_color(call.color, stdout, os.environ):
            text = render.colored(report.lines)
        else:
            text = render.harmless(text.rstrip("\n"))
        if not report.verbatim:
            text = wrapping.for_stream(text, stdout)
        _write_data(stdout, _redrawn(text, stdout) if report.redraws else text)
    for note in report.notes:
        _write_note(stderr, f"keel: {render.harmless(note)}")


def _redrawn(text: str, stdout: TextIO) -> str:
    """Where the screen cannot be cleared, a blank line separates the reports."""
    if not stdout.isatty() or os.environ.get("TERM") == "dumb":
        return f"{text}\n"
    try:
        height = os.get_terminal_size(stdout.fileno()).lines
    except (OSError, ValueError):
        height = 0
    return render.screen(text, height)


def _select_text(report: Report, stdout: TextIO, *, verbose: bool) -> str:
    if verbose:
        return report.verbose_text or report.text
    return "" if report.idle and _is_journal(stdout) else report.text


def _is_journal(stream: TextIO) -> bool:
    """Whether systemd has connected the stream to the journal.

    A child process inherits JOURNAL_STREAM even if its output is redirected. So the variable is
    compared with the stream's device and inode, as systemd.exec(5) asks.
    """
    try:
        status = os.fstat(stream.fileno())
    except (OSError, ValueError):
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


def _print_error(error: KeelError, argv: Sequence[str], stdout: TextIO, stderr: TextIO) -> int:
    if "--json" in argv and not isinstance(error, OutputLost):
        try:
            _write_data(stdout, render.json_text(render.error_document(error)))
        except OutputLost:
            _print_error(error, (), stdout, stderr)
    else:
        color = render.wants_color(parser.color_of(argv), stderr, os.environ)
        _write_note(stderr, render.error_text(error, color=color))
    return int(error.exit)


def _write_data(stdout: TextIO, text: str) -> None:
    try:
        print(text, file=stdout, flush=True)
    except OSError as error:
        # Without this redirection, the flush at exit would fail too.
        os.dup2(os.open(os.devnull, os.O_WRONLY), stdout.fileno())
        if isinstance(error, BrokenPipeError):
            raise
        raise OutputLost(error.errno or 0) from error


def _write_note(stderr: TextIO, text: str) -> None:
    """Write to standard error. A failure to write must not stop the command."""
    with contextlib.suppress(OSError, ValueError):
        print(
            wrapping.for_stream(hint_steps.for_stream(text, stderr), stderr),
            file=stderr,
            flush=True,
        )


def run() -> int:
    return main(sys.argv[1:], stdout=sys.stdout, stderr=sys.stderr, make_host=_compose)


def _compose(call: parser.Invocation, stderr: TextIO) -> Host:
    # The import is here because --help does not need the adapters.
    from keel.entrypoints.composition_root import compose

    colour = render.wants_color(call.color, stderr, os.environ)
    return compose(verbose=call.verbose, stderr=stderr, colour=colour, ticks=True)
