"""Decides which settings one member's spec takes from another member's spec. Pure.

Invariants:
* (S1) Only the settings in `SHARED` are copied. Each value must pass the reader of the spec.
* (S2) An entry that runs a command is never copied, and its arguments never leave its member. Nor
  does the URL of the heartbeat, which belongs to one machine.
* (S3) No entry is copied that would make root write into a system directory, or send a local file.
  The receiver decides that, whatever the other member sends.
* Only an exact copy removes an entry or a value, or makes this node keep fewer snapshots. It
  removes no entry that it would not copy, and nothing of a setting that it could not read.
* (S4) No text of this module has more of a URL than a webhook's host, or Apprise's scheme. Entries
  that look alike are told apart by their places, because even a hash could betray a short URL.
* (S5) Each member has its own services. So a service is only added, never changed or removed, and
  it brings no `credentials_for`, with which root would restart a unit and give a user a key.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from operator import attrgetter
from typing import Any
from urllib.parse import unquote, urlsplit

from msgspec import Struct

from keel.formats import codec
from keel.results.errors import SpecError
from keel.spec.model import (
    AlertChannel,
    AppriseChannel,
    CommandTarget,
    DirectoryCopy,
    MailChannel,
    Service,
    SnapshotCopy,
    Spec,
    WebhookChannel,
)
from keel.spec.parse import READERS
from keel.values.record_types import replace

KEEP = "backup.keep"
RECIPIENT = "backup.recipient"
IPV4_RANGE = "network.ipv4_range"
QUOTA = "etcd.quota_mb"
ELECTION = "etcd.election_ms"
IPV4_LOOPBACK = "etcd.ipv4_loopback"
SERVICES = "services"
SHARED = (
    "monitor.channels",
    "backup.copies",
    RECIPIENT,  # Without it, the copies would have another key, or none.
    KEEP,  # With a lower number, a successor would delete the copies of its predecessor.
    IPV4_RANGE,
    QUOTA,
    ELECTION,
    IPV4_LOOPBACK,
)
MAX_ENTRIES = 32  # of one list, and of an offer; the operator must be able to read the change

_SYSTEM_DIRECTORY = re.compile(
    r"/$|/(bin|boot|dev|etc|lib|lib32|lib64|libx32|opt|proc|root|run|sbin|sys|tmp|usr)/"
    r"|/var/(?!backups/)"
)
"""Programs read every file in some of these directories, and run what they find."""
_FILE_OPTION = re.compile(r"/|template|file|pgp", re.IGNORECASE)
"""Apprise reads the files that options such as `template` and `keyfile` name."""

Entry = AlertChannel | SnapshotCopy


class Offer(Struct, frozen=True, kw_only=True):
    """The answer to the message `settings`: each shared setting that is not at its default."""

    values: Mapping[str, object]
    has_heartbeat: bool

    def __post_init__(self) -> None:
        if len(self.values) > MAX_ENTRIES:
            raise ValueError(f"more than {MAX_ENTRIES} settings")

    def __repr__(self) -> str:
        """The URLs are secrets."""
        return "Offer(...)"


class Change(Struct, frozen=True):
    """A new value of a setting, a new entry of its list, or the removal of either."""

    setting: str
    text: str
    value: Any = None  # None for a removal.
    position: int | None = None  # The entry to remove, in the list as it is before all changes.
    old: object = None  # That entry, so that a removal differs from that of a look-alike.

    @property
    def is_entry(self) -> bool:
        return isinstance(self.value, Entry)


class Remark(Struct, frozen=True):
    """Something in which the two specs still differ after the copy, and the reason."""

    setting: str
    text: str


class Comparison(Struct, frozen=True, kw_only=True):
    changes: tuple[Change, ...]
    left_out: tuple[Remark, ...]  # Only the other member has these.
    kept: tuple[Remark, ...]  # Only this node has these.
    has_surplus: bool = False  # An exact copy would remove some of what is kept.


def offer_of(spec: Spec) -> Offer:
    values = {}
    for setting in SHARED:
        value = _value_in(spec, setting)
        if value != _value_in(Spec(), setting):
            is_list = isinstance(value, tuple)
            values[setting] = codec.to_json([*map(_without_arguments, value)] if is_list else value)
    if spec.services:
        values[SERVICES] = codec.to_json(spec.services)
    return Offer(values=values, has_heartbeat=spec.monitor.heartbeat is not None)


def _value_in(spec: Spec, setting: str) -> Any:
    """A spec without a quota or a timeout takes the cluster's, so a stated default counts."""
    if setting == QUOTA:
        return spec.etcd.stated("quota_mb")
    if setting == ELECTION:
        return spec.etcd.stated("election_ms")
    return attrgetter(setting)(spec)


def _without_arguments(entry: Entry) -> Entry:
    """The receiver needs only the program, to name the entry that it leaves out (S2)."""
    return CommandTarget(argv=entry.argv[:1]) if isinstance(entry, CommandTarget) else entry


def compare(
    own: Spec, offer: Offer, *, source: str = "the other member", exact: bool = False
) -> Comparison:
    """Return what this node takes from the offer of `source`, and what stays different."""
    offered, left_out = _read(offer)
    unread = {remark.setting for remark in left_out}
    changes: list[Change] = []
    kept: list[Remark] = []
    surplus: list[tuple[Change, Remark]] = []  # What an exact copy does, and what another one says.
    for setting in SHARED:
        ours, default = _value_in(own, setting), _value_in(Spec(), setting)
        theirs = offered.get(setting, default)
        if isinstance(ours, tuple):
            lists = _Lists(setting=setting, ours=ours, theirs=theirs, source=source)
            changes += lists.additions()
            left_out += lists.unsuitable()
            for position, entry, name in lists.only_ours():
                if _objection(entry):
                    kept.append(Remark(setting, name))
                else:
                    text = f"remove {name} from {setting}"
                    removal = Change(setting, text, position=position, old=entry)
                    surplus.append((removal, Remark(setting, name)))
        elif theirs == ours:
            continue
        elif theirs == default or (setting == KEEP and theirs < ours):
            change = _change_of_value(setting, ours, None if theirs == default else theirs)
            surplus.append((change, Remark(setting, f"the value {ours}")))
        else:
            changes.append(_change_of_value(setting, ours, theirs))
    for change, remark in surplus:  # Only an exact copy removes anything.
        if exact and change.setting not in unread:
            changes.append(change)
        else:
            kept.append(remark)
    for name, service in _services(offer, left_out):
        if name not in own.services:  # A service is only added (S5).
            changes.append(_new_service(name, service))
            left_out += _credentials_of(name, service)
    if offer.has_heartbeat and own.monitor.heartbeat is None:
        left_out.append(Remark("monitor.heartbeat", "each member needs a URL of its own"))
    return Comparison(
        changes=tuple(changes),
        left_out=tuple(left_out),
        kept=tuple(kept),
        has_surplus=not exact and any(change.setting not in unread for change, _ in surplus),
    )


def _services(offer: Offer, left_out: list[Remark]) -> Iterator[tuple[str, Service]]:
    """Read each service by itself, because several members' services may exceed a spec's limits."""
    plain = offer.values.get(SERVICES)
    for name, declaration in sorted(plain.items()) if isinstance(plain, dict) else ():
        try:
            yield from READERS[SERVICES]({name: declaration}, SERVICES).items()
        except SpecError:
            left_out.append(Remark(SERVICES, "a service that this version of keel does not accept"))


def _new_service(name: str, service: Service) -> Change:
    keys = "".join(f", with the key {key}" for key in service.keys)
    text = f"declare the service {name} for {service.unit} on port {service.port}{keys}"
    return Change(f"{SERVICES}.{name}", text, replace(service, credentials_for=None))


def _credentials_of(name: str, service: Service) -> Iterator[Remark]:
    if user := service.credentials_for:
        why = "gives a user full access to etcd. Add it yourself, and run `keel spec apply`"
        yield Remark(f"{SERVICES}.{name}", f"`credentials_for: {user}`, which {why}")


def _change_of_value(setting: str, old: Any, new: Any) -> Change:
    """`new` is None for the default."""
    if new is None:
        text = f"remove the value {old} of {setting}"
    elif old is None:
        text = f"set {setting} to {new}"
    else:
        text = f"change {setting} from {old} to {new}"
    if setting == KEEP and (keep := new or Spec().backup.keep) < old:
        text += f", so that only the newest {keep} snapshots and copies are kept"
    if setting == RECIPIENT and new is None:
        text += ", so that copies are encrypted only if the mesh has a recovery key"
    return Change(setting, text, new)


def _read(offer: Offer) -> tuple[dict[str, Any], list[Remark]]:
    """Return the valid values (S1), and a remark on each other one. A later keel may send those."""
    values = {}
    remarks = []
    for setting, plain in offer.values.items():
        if setting == SERVICES:
            continue
        if setting not in SHARED:
            name = setting if re.fullmatch(r"[a-z0-9_.]{1,64}", setting) else "a setting"
            remarks.append(Remark(name, "this version of keel does not copy it"))
        elif isinstance(plain, list) and len(plain) > MAX_ENTRIES:
            remarks.append(Remark(setting, f"the list has more than {MAX_ENTRIES} entries"))
        else:
            try:
                values[setting] = READERS[setting](plain, setting)
            except SpecError:
                remarks.append(Remark(setting, "this version of keel does not accept the value"))
    return values, remarks


class _Lists(Struct, frozen=True, kw_only=True):
    """The entries that this node and `source` have in one setting."""

    setting: str
    ours: Sequence[Entry]
    theirs: Sequence[Entry]
    source: str

    def additions(self) -> Iterator[Change]:
        for entry in dict.fromkeys(self.theirs):
            if entry not in self.ours and not _objection(entry):
                name = self._name(entry, self.theirs.index(entry), self.source)
                yield Change(self.setting, f"add {name} to {self.setting}", entry)

    def unsuitable(self) -> Iterator[Remark]:
        for position, entry in enumerate(self.theirs):
            if (objection := _objection(entry)) and not _is_among(entry, self.ours):
                name = self._name(entry, position, self.source)
                yield Remark(self.setting, f"{name}, because {objection}")

    def only_ours(self) -> Iterator[tuple[int, Entry, str]]:
        """Yield each entry with its position and its name."""
        for position, entry in enumerate(self.ours):
            if not _is_among(entry, self.theirs):
                yield position, entry, self._name(entry, position, "this node")

    def _name(self, entry: Entry, position: int, owner: str) -> str:
        """Only URLs can look alike and still differ (S4)."""
        name = describe(entry)
        alike = [one for one in (*self.ours, *self.theirs) if describe(one) == name]
        if len(set(map(_without_arguments, alike))) > 1:
            return f"{name} (the URL of {self.setting}[{position}] on {owner})"
        return name


def _is_among(entry: Entry, entries: Sequence[Entry]) -> bool:
    return _without_arguments(entry) in map(_without_arguments, entries)


def _objection(entry: Entry) -> str | None:
    """Return why an entry must not be copied (S2, S3)."""
    match entry:
        case CommandTarget():
            return "keel never copies an entry that runs a command"
        case DirectoryCopy(path=path) if _is_system_directory(path):
            return "the path may lead into a system directory"
        case AppriseChannel(url=url) if _FILE_OPTION.search(unquote(url.partition("?")[2])):
            return "an option of the URL may name a local file"
        case WebhookChannel(url=url) | AppriseChannel(url=url) if _is_local(url):
            return "the address means another service on each machine"
    return None


def _is_system_directory(path: str) -> bool:
    names = [name for name in path.split("/") if name not in ("", ".")]
    normal = "".join(f"/{name}" for name in names) + "/"
    return ".." in names or not path.isprintable() or bool(_SYSTEM_DIRECTORY.match(normal))


def _is_local(url: str) -> bool:
    """This prevents a mistake, not an attack: any host name may resolve to a local address."""
    with suppress(ValueError):  # The host is a name, or Apprise has a token in its place.
        host = (urlsplit(url).hostname or "").rstrip(".")
        if host.rpartition(".")[2] == "localhost":
            return True
        address = ip_address(host)
        return address.is_loopback or address.is_link_local or address.is_unspecified
    return False


def describe(entry: Entry) -> str:
    """Name an entry without its secrets (S4). The text is one line, whatever the entry has."""
    match entry:
        case WebhookChannel(url=url):
            text = f"the webhook at {urlsplit(url).hostname}"
        case AppriseChannel(url=url):  # Even the host's place in such a URL may have a token.
            text = f"the Apprise URL {url.partition(':')[0]}://..."
        case MailChannel(to=to):
            text = f"the mail address {to}"
        case DirectoryCopy(path=path):
            text = f"the directory {path}"
        case CommandTarget(argv=argv):
            text = f"the command {argv[0]}"
    return text if text.isprintable() else ascii(text)[1:-1]
