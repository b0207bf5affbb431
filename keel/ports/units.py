"""systemd's units."""

from typing import Protocol

from msgspec import Struct


class UnitRuns(Struct, frozen=True, kw_only=True):
    """A unit's ExecStart, ExecStartPre, User and Environment, as `systemctl show` prints them.

    Each command is on a separate line. All fields are empty if the unit is not loaded.
    """

    start: str = ""
    before: str = ""
    user: str = ""
    environment: str = ""  # without the content of EnvironmentFile=
    environment_files: tuple[tuple[str, bool], ...] = ()  # each path, and whether it is optional
    unset_environment: str = ""


class UnitState(Struct, frozen=True, kw_only=True):
    active: str
    sub: str
    main_pid: int
    invocation_id: str
    enabled: str
    stale: bool = False  # the unit needs a daemon-reload
    runs: UnitRuns = UnitRuns()
    comes_up: bool = False  # a start is queued or running, and is not a retry after a failure
    has_job: bool = False  # a start, a stop or a restart is queued or running
    is_overdue: bool = False  # a start has outlasted JobRunningTimeoutSec=, and continues
    restarts: int = 0  # the automatic restarts since the last requested start
    memory_max_bytes: int | None = None
    is_skipped: bool = False  # a condition has prevented the last start


class UnitFailure(Struct, frozen=True, kw_only=True):
    result: str  # such as exit-code, timeout or oom-kill
    invocation_id: str
    seconds_ago: float


class Units(Protocol):
    """A unit that does not exist is inactive, and its `enabled` is empty."""

    def state(self, unit: str) -> UnitState: ...

    def states(self, *units: str) -> tuple[UnitState, ...]:
        """The states of several units, from one query."""

    def last_failure(self, unit: str) -> UnitFailure | None:
        """The unit's last failure in this boot, if the journal has one."""

    def output_of(self, unit: str, invocation_id: str) -> tuple[str, ...]:
        """The last lines that the programs and systemd have logged in one run of a unit."""

    def woken_by(self) -> str:
        """The timer that started this process, or "" if no timer did."""

    def start(self, *units: str, block: bool = True) -> None: ...

    def stop(self, unit: str) -> None:
        """Stop the unit. A service is then inactive, even if it had failed."""

    def restart(self, unit: str, *, block: bool = True) -> None: ...

    def enable(self, *units: str) -> None:
        """Enable the units without reloading systemd."""

    def disable(self, unit: str) -> None: ...

    def reload_configuration(self) -> None: ...

    def schedule(self, unit: str, *, seconds: float) -> None:
        """Start a service once after `seconds`, unless the machine reboots first. Raises ProcFailed
        if the service is already scheduled."""

    def unschedule(self, unit: str) -> None: ...

    def scheduled(self, unit: str) -> bool: ...
