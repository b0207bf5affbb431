"""The result of a check of the operator's services. Pure."""

from collections.abc import Iterable
from enum import StrEnum

from keel.values.record_types import StateRecord


class CheckState(StrEnum):
    """The states, in the order of their exit statuses."""

    OK = "ok"
    WARNING = "warning"
    CRITICAL = "critical"
    UNKNOWN = "unknown"


class CheckResult(StateRecord, frozen=True, kw_only=True):
    name: str
    state: CheckState
    text: str
    started: float = 0.0  # in monotonic seconds


def failing(results: Iterable[CheckResult]) -> list[CheckResult]:
    return [result for result in results if result.state is not CheckState.OK]
