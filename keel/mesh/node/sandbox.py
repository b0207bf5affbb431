"""Finds what works for root in a shell, but not for the unit that later does the same work.

The units for alerts and snapshots run as root, but may not override file permissions. A command
that tests their work by hand must not hide that.
"""

import stat
from collections.abc import Iterator

from keel.places.unit_names import BACKUP_UNIT
from keel.ports import Host


def notes_on_spec(host: Host) -> Iterator[str]:
    """The group root may have access too, which is why this note says "may"."""
    directory = host.paths.spec.parent
    mode, owner = host.files.access(directory) or (0, "root")
    if owner != "root" and not mode & stat.S_IXOTH:
        yield (
            f"warning: {directory} belongs to {owner}, so keel's services for alerts and snapshots"
            " may be unable to read the spec"
        )
        yield f"hint: run `chown root: {directory}`"


def notes_on_snapshots(host: Host) -> Iterator[str]:
    """Yield the reasons why the daily snapshot may fail, although one by hand has succeeded."""
    yield from notes_on_spec(host)
    if host.units.state(BACKUP_UNIT).enabled.startswith("masked"):
        yield f"warning: keel takes no daily snapshot, because {BACKUP_UNIT} is masked"
        yield f"hint: run `systemctl unmask {BACKUP_UNIT}`"
