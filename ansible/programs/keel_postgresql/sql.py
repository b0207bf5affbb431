"""What all programs share in their use of SQL."""

from __future__ import annotations

from collections.abc import Iterable

UNLOGGED = (
    "log_statement=none",
    "log_min_messages=panic",
    "log_min_error_statement=panic",
    "log_min_duration_statement=-1",
    "log_min_duration_sample=-1",
    "log_transaction_sample_rate=0",
    "track_activities=off",
    "pg_stat_statements.track_utility=off",
)
"""With these settings, a statement that has a password's hash leaves no trace."""


def options(settings: Iterable[str]) -> str:
    """Return the value of libpq's keyword `options` for these settings."""
    return " ".join(f"-c {setting}" for setting in settings)


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def position(text: str) -> int:
    """Return a position in the log, such as `1/A0`, as a number."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)
