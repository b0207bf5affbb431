"""Starts the commands that an operator configures: copies, alerts and `credentials --run`.

Each runs in a transient unit, outside keel's sandbox, as it may need mounts or the network.

(L1) The arguments arrive as they were written. systemd expands neither `$` nor `%` in them.
(L2) The command runs as root with root's HOME and umask 077, whoever started keel.
(L3) The status is 0 only if the command itself exited with 0, never after a signal.
(L4) The unit's description replaces the arguments in the journal, as they may be secret.
"""

from collections.abc import Sequence

from keel.errors import ProcFailed

GRACE_SECONDS = 5.0
_NO_PROGRAM = (126, 127, 203)
"""The exit statuses of shells and of systemd for a program that cannot be executed."""
_NOT_FOUND = "Failed to find executable"  # systemd-run's message for the same
_PROPERTIES = (
    "User=root",  # only with a user does systemd set HOME, USER, LOGNAME and SHELL
    "UMask=0077",
    "IgnoreSIGPIPE=no",  # pipelines end as they do in a shell
    "ExecStopPost=/usr/bin/test ${EXIT_CODE} = exited",  # systemd calls SIGTERM a success (L3)
)


def command_line(
    argv: Sequence[str], *, description: str, seconds: float, options: Sequence[str] = ()
) -> tuple[str, ...]:
    """What runs `argv` and waits for it. The caller waits for `seconds`; systemd stops the command
    a little later. `options` are further ones for systemd-run."""
    program, *arguments = argv
    return (
        *("systemd-run", "--quiet", "--collect", "--wait", "--service-type=exec"),
        f"--description=keel: {description}",
        f"--property=RuntimeMaxSec={seconds + GRACE_SECONDS:.0f}",
        *(f"--property={setting}" for setting in _PROPERTIES),
        *options,
        # Debian 12's systemd-run has no option against expansion. It expands no program's path.
        *("--", program, *(argument.replace("$", "$$") for argument in arguments)),
    )


def is_missing_program(error: ProcFailed) -> bool:
    return error.returncode in _NO_PROGRAM or _NOT_FOUND in error.stderr_tail
