"""The table of the settings that members announce, and the words about their disks. Pure.

A member announces a setting as a word in `versions` of its self record. A new setting needs only a
row in `SETTINGS`: the sync then announces it, and `keel spec apply` announces a changed value.

Invariants:
* (A1) A word has no secret. Of a list of destinations, it says only that the list is not empty.
* (A2) A spec that cannot be read neither withdraws nor changes a word.
* A member without etcd announces no copies. It may have the setting, but takes no snapshots.
"""

from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from typing import Generic, TypeVar

from msgspec import Struct

from keel.spec.model import DEFAULT_ELECTION_MS, MAX_QUOTA_MB, MIN_ELECTION_MS, MIN_QUOTA_MB, Spec
from keel.values.types import parse_ipv4_range, parse_name

SLOW_DISK = "slow-disk"  # A member lists this in `versions` while the disk of its etcd is slow.
LOW_DISK = "low-disk"  # A member lists this in `versions` while its disk has little free space.
KEY_FILE = "key-file"  # A member that has made the recovery key lists this while it has the file.

T = TypeVar("T")


class Duty(Struct, frozen=True):
    """A list of destinations. The member announces `word` while the list has an entry (A1)."""

    path: str
    word: str

    def word_for(self, spec: Spec) -> str | None:
        return self.word if attrgetter(self.path)(spec) else None

    def word_in(self, words: Sequence[str]) -> str | None:
        return self.word if self.word in words else None


class Value(Struct, Generic[T], frozen=True):
    """A setting that the member announces as `prefix` and the value."""

    path: str
    prefix: str
    parse: Callable[[str], T]
    is_network_change: bool = False
    """The value in force is in keel's state. It can be undone while the spec cannot be read."""

    def word_for(self, spec: Spec) -> str | None:
        value = attrgetter(self.path)(spec)
        return f"{self.prefix}{value}" if value else None

    def word_in(self, words: Sequence[str]) -> str | None:
        return next((word for word in words if word.startswith(self.prefix)), None)

    def value_in(self, words: Sequence[str]) -> T | None:
        """Return the announced value. A value that no spec accepts is ignored."""
        word = self.word_in(words)
        try:
            return self.parse(word.removeprefix(self.prefix)) if word else None
        except ValueError:
            return None


COPIES = Duty("backup.copies", "copies-snapshots.v1")
ALERTS = Duty("monitor.channels", "sends-alerts.v1")
SITE = Value("node.site", "site=", parse_name)
IPV4_RANGE = Value("network.ipv4_range", "ipv4=", parse_ipv4_range, is_network_change=True)
SETTINGS = (COPIES, ALERTS, SITE, IPV4_RANGE)


def _number(lowest: int, highest: int, text: str) -> int:
    if not lowest <= int(text) <= highest:
        raise ValueError("out of range")
    return int(text)


QUOTA = Value("etcd.quota_mb", "quota=", partial(_number, 1, 1 << 40))
"""The quota with which etcd runs, which may differ from the spec (keel.mesh.node.space_sample)."""
STATED_QUOTA = Value("etcd.quota_mb", "spec-quota=", partial(_number, MIN_QUOTA_MB, MAX_QUOTA_MB))
"""The quota from `systemctl edit etcd` or the spec, or `none`."""
ELECTION = Value(
    "etcd.election_ms", "election=", partial(_number, MIN_ELECTION_MS, DEFAULT_ELECTION_MS)
)
"""Only a value that the spec states. Otherwise the members would inherit a removed value."""


def etcd_words(spec: Spec, unit_quota_mb: int | None) -> tuple[str, ...]:
    """A spec that cannot be read has the last valid section `etcd` (A2)."""
    stated = spec.etcd.stated("quota_mb")
    if unit_quota_mb:  # Other members ignore a value that no spec accepts.
        stated = min(max(unit_quota_mb, MIN_QUOTA_MB), MAX_QUOTA_MB)
    quota = f"{STATED_QUOTA.prefix}{stated or 'none'}"
    election = spec.etcd.stated("election_ms")
    return (quota, f"{ELECTION.prefix}{election}") if election else (quota,)


def words_for(spec: Spec, last: Sequence[str], *, has_etcd: bool = True) -> tuple[str, ...]:
    """Return the words for the spec that is in force. `last` has the words announced so far."""
    words = []
    for setting in SETTINGS:
        if setting is COPIES and not has_etcd:  # A member without etcd takes no snapshots.
            continue
        is_in_state = isinstance(setting, Value) and setting.is_network_change
        is_unknown = spec.unread and not is_in_state  # A spec that cannot be read changes nothing.
        words.append(setting.word_in(last) if is_unknown else setting.word_for(spec))
    return tuple(filter(None, words))


def changed_values(spec: Spec, last: Sequence[str]) -> list[tuple[str, object, object]]:
    """Return the path, the announced value and the wanted value of each setting that differs.

    A network change is left out, because it announces its own value.
    """
    wanted = words_for(spec, last)
    return [
        (setting.path, setting.value_in(last), setting.value_in(wanted))
        for setting in SETTINGS
        if isinstance(setting, Value) and not setting.is_network_change
        if setting.word_in(last) != setting.word_in(wanted)
    ]
