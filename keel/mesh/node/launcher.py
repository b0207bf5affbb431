"""Starts the commands that an operator configures: copies, alerts, checks and `credentials --run`.

Each command runs in a transient unit outside keel's sandbox, because it may need mounts or the
network.

Invariants:
* The command receives its arguments as they were written. systemd expands neither `$` nor `%`.
* The command runs as root with root's HOME and umask 077, regardless of how keel was started.
* (L1) The status is 0 only if the command itself exited with 0. It is never 0 after a signal.
* The journal shows the unit's description instead of the arguments, which may be secret.
"""

from collections.abc import Sequence

from keel.results.errors import ProcFailed
from keel.text.foreign_text import as_text

GRACE_SECONDS = 5.0
NOT_EXECUTED = 203
_NO_PROGRAM = (126, 127, NOT_EXECUTED)
"""The exit statuses of shells and of systemd for a program that cannot be executed."""
_NOT_FOUND = "Failed to find executable"  # systemd-run's message for such a program.
_NO_BUS = ("Failed to connect to bus", "Failed to connect to system scope bus")  # Debian 12, 13
_NOT_STARTED = ("Failed to start transient", _NOT_FOUND, *_NO_BUS)
"""systemd-run's own errors. They come with exit status 1, which a command may use too."""
_PROPERTIES = (
    "User=root",  # systemd sets HOME, USER, LOGNAME and SHELL only if a user is named.
    "UMask=0077",
    "IgnoreSIGPIPE=no",  # Pipelines must end as they do in a shell.
)
_ONLY_AN_EXIT = "ExecStopPost=/usr/bin/test ${EXIT_CODE} = exited"
"""systemd counts SIGTERM as success, except in a unit of the type oneshot (L1)."""


def command_line(
    argv: Sequence[str], *, description: str, seconds: float, options: Sequence[str] = ()
) -> tuple[str, ...]:
    """Return the systemd-run command that runs `argv` and waits for its end.

    The caller waits for `seconds`, and systemd stops the command a little later. `options` are
    additional options for systemd-run.
    """
    return (
        *("systemd-run", "--quiet", "--collect", "--wait", "--service-type=exec"),
        f"--property=RuntimeMaxSec={seconds + GRACE_SECONDS:.0f}",
        f"--property={_ONLY_AN_EXIT}",
        *options,
        *_common(argv, description),
    )


def background_line(
    argv: Sequence[str], *, unit: str, description: str, seconds: float
) -> tuple[str, ...]:
    """Return the systemd-run command that starts `argv`, and does not wait.

    The unit is activating while the command runs. Then it is active or failed until it is stopped.
    """
    return (
        *("systemd-run", "--no-block", "--quiet", "--service-type=oneshot", "--remain-after-exit"),
        f"--unit={unit}",
        f"--property=TimeoutStartSec={seconds:.0f}",
        *_common(argv, description),
    )


def _common(argv: Sequence[str], description: str) -> tuple[str, ...]:
    program, *arguments = argv
    return (
        f"--description=keel: {description}",
        *(f"--property={setting}" for setting in _PROPERTIES),
        # Debian 12's systemd-run cannot turn expansion off. It does not expand the program's path.
        *("--", program, *(argument.replace("$", "$$") for argument in arguments)),
    )


def is_missing_program(error: ProcFailed) -> bool:
    return error.returncode in _NO_PROGRAM or _NOT_FOUND in error.stderr_tail


def why_not_started(status: int, stderr: str, what: str = "the command") -> str | None:
    """Return the error if systemd-run has failed before the command could run."""
    if status != 1 or not stderr.startswith(_NOT_STARTED):
        return None
    error = f"systemd could not start {what}: {as_text(stderr.splitlines()[0])}"
    if stderr.startswith(_NO_BUS):
        return f"{error}. Install the package dbus, and run `systemctl start dbus`"
    return error
