"""Where the files of the database are on a host."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

LIBRARY = "/usr/local/lib/keel-postgresql"
CONFIG = "/etc/patroni/config.yml"
CREDENTIALS = "/etc/keel/credentials/patroni"
KEPT_DATA = "passed-over"
"""The name of old data that only the operator deletes."""


@dataclass(frozen=True, kw_only=True)
class Layout:
    root: Path
    """The root directory. Only the tests have another than `/`."""
    version: str
    """The cluster's major version, or `none` before the playbook has chosen one."""

    def path(self, absolute: str) -> Path:
        return self.root / absolute.lstrip("/")

    @property
    def library(self) -> Path:
        return self.path(LIBRARY)

    @property
    def config(self) -> Path:
        """Patroni's configuration."""
        return self.path(CONFIG)

    @property
    def bin(self) -> Path:
        return self.path(f"/usr/lib/postgresql/{self.version}/bin")

    @property
    def home(self) -> Path:
        return self.path("/var/lib/postgresql")

    @property
    def data(self) -> Path:
        return self.home / self.version / "keel"

    @property
    def wal(self) -> Path:
        return self.data / "pg_wal"

    @property
    def hold(self) -> Path:
        """Exists while this standby has a commit that a primary has lost."""
        return self.data / "keel.hold"

    @property
    def old_data(self) -> Path:
        """Has a directory for each copy by the repair, with the data that the repair has kept."""
        return self.data.with_suffix(".old")

    @property
    def sockets(self) -> Path:
        return self.path("/run/postgresql")

    @property
    def doubt(self) -> Path:
        """Exists while the data may have gone back in time. `start-patroni` creates it."""
        return self.sockets / "keel.doubt"

    @property
    def isolation(self) -> Path:
        """While it exists, the script `server` starts a server that receives no log."""
        return self.sockets / "keel.isolated"
