"""This machine's etcd: its systemd unit, its installed files and its data directory."""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from ipaddress import IPv6Address
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from keel.ports.etcd import StoredKey
from keel.values.types import Secret


class StrayMember(StrEnum):
    """The content of /var/lib/etcd/default, which Debian's etcd.service uses without keel."""

    NONE = "none"
    MARKED = "marked"
    """The empty member that etcd-server's installation starts. keel-overlay-etcd marked it."""
    FOREIGN = "foreign"  # keel did not create this data, and never changes it


class DataState(StrEnum):
    """The content of the data directory of the etcd that keel manages."""

    ABSENT = "absent"
    EMPTY = "empty"
    NO_LOG = "no-log"  # files but no WAL: etcd would start as a new member
    PRESENT = "present"


class ForeignEtcd(StrEnum):
    """An etcd that keel does not manage, on a member's machine."""

    NONE = "none"
    STRAY = "stray"  # unmarked data in the directory of Debian's unit
    DATA = "data"  # data of an unknown cluster in keel's own directory
    RUNNING = "running"  # etcd.service runs without keel's configuration


class DataIdentity(Struct, frozen=True, kw_only=True):
    """The IDs of the cluster and of the member in a data directory's write-ahead log."""

    cluster_id: int
    member_id: int
    is_unused: bool  # the log has never seen an election, as after `etcdutl snapshot restore`


class DataProgress(Struct, frozen=True, kw_only=True):
    """How far a data directory goes. etcd writes its database up to a second after its log.

    An entry that changes nothing in the database, such as a new leader's first entry or a
    promotion, counts as applied only with the next write.
    """

    member_id: int
    cluster_id: int
    end: int  # the index of the log's last entry
    end_term: int  # of that entry
    applied: int = 0  # the index of the last entry in the database, which is committed
    term: int = 0  # of that entry
    voters: tuple[int, ...] = ()  # as of that entry
    revision: int = 0
    last_put: StoredKey | None = None


class LocalEtcd(Protocol):
    def installed(self) -> bool:
        """Whether this machine has the software to run etcd for keel."""

    def lay(self, files: Mapping[str, Secret]) -> tuple[str, ...]:
        """Install exactly these files in /etc/etcd/keel. Returns the names that changed.

        Every start of etcd calls this method, so it also corrects the owner of all of etcd's files.
        """

    def laid(self, name: str) -> Secret | None:
        """The content of an installed file."""

    def write_drop_in(self, text: bytes) -> bool:
        """Write the unit's drop-in and reload systemd. Returns False if it was up to date."""

    def start(self) -> None:
        """Unmask, enable and start the unit. Does not wait until etcd is ready."""

    def stop(self) -> None:
        """Stop and mask the unit, so that neither a boot nor an upgrade starts it."""

    def end_connections(self, others: Iterable[IPv6Address] = ()) -> None:
        """Close the connections to this etcd, and from this machine to the etcd of the `others`."""

    def address_usable(self, address: IPv6Address) -> bool:
        """Whether etcd could listen on that address now."""

    def data_state(self) -> DataState:
        """Raises Refused if the directory is a dangling link."""

    def data_identity(self) -> DataIdentity | None:
        """None if there is no log, or if the beginning of the log is damaged."""

    def data_progress(self) -> DataProgress | None:
        """None if there is no readable log. etcd may be running."""

    def set_data_aside(self, label: str) -> Path | None:
        """Rename the data and its marker to NAME.label. Returns the new path, if any existed."""

    def stray(self) -> StrayMember: ...

    def remove_stray(self) -> None:
        """Remove the member that Debian's package started. Raises Refused if it is not marked."""
