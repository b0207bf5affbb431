"""The progress of a member's copy of etcd's data, and its texts. Pure."""

from collections.abc import Iterable
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.membership.members import View, join_names
from keel.mesh.membership.records import in_range

FOLLOW = (
    "wait, because a restart would begin the copy again. `keel mesh status --wait 1h` shows its"
    " progress"
)
LEAST_SECONDS = 5.0  # A younger copy has no meaningful rate.


class DataCopy(Struct, frozen=True, kw_only=True):
    """None stands for a value that is not known."""

    source: IPv6Address | None = None
    received_bytes: int
    total_bytes: int | None = None
    seconds_left: int | None = None
    lacking_bytes: int = 0  # of disk space; etcd then begins the copy again and again

    def __post_init__(self) -> None:
        for number in (
            self.received_bytes,
            self.total_bytes,
            self.seconds_left,
            self.lacking_bytes,
        ):
            in_range(number or 0, "a figure of the copy")

    def source_name(self, view: View) -> str | None:
        member = view.by_address(self.source) if self.source else None
        return member.display if member else None

    def describe(self, view: View) -> str:
        """Return a phrase such as "copying the data from b: 12 of 40 MB, about 8 minutes left"."""
        amount = f"{self.received_bytes >> 20}"
        if self.total_bytes is not None:
            amount += f" of {self.total_bytes >> 20}"
        left = "" if self.seconds_left is None else f", {_roughly(self.seconds_left)} left"
        if self.lacking_bytes:
            left = f", but its disk lacks {(self.lacking_bytes >> 20) + 1} MB for the rest"
        return f"copying the data from {self.source_name(view) or 'the leader'}: {amount} MB{left}"


class CopyAnswer(Struct, frozen=True, kw_only=True):
    """The answer to the message `data-copy`."""

    copy: DataCopy | None = None


def seconds_left(received: int, total: int | None, elapsed: float) -> int | None:
    """Assume that the copy keeps its average rate."""
    if total is None or not received or elapsed < LEAST_SECONDS:
        return None
    return round(max(0, total - received) * elapsed / received)


def _roughly(seconds: int) -> str:
    if seconds < 90:
        return "about a minute" if seconds >= 45 else "less than a minute"
    if seconds < 2 * 3600:
        return f"about {seconds / 60:.0f} minutes"
    return f"about {seconds / 3600:.0f} hours"


def how_to_end(receivers: Iterable[str]) -> str:
    """Only a mask ends a copy, because keel starts a stopped etcd again."""
    return (
        f"run `systemctl mask --now etcd` on {join_names(receivers)} to end the copy. To begin it"
        " again later, run `systemctl unmask etcd` there"
    )
