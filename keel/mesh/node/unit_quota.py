"""Reads etcd's quota from the drop-ins of etcd.service.

The files are read instead of systemd's merged view, in which a quota from `systemctl edit etcd`
cannot be told from an equal quota that keel has installed. Besides, the channel needs the quota,
and cannot reach systemd.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.spec import unit_environment

VARIABLE = "ETCD_QUOTA_BACKEND_BYTES"


def installed(host: Host) -> int | None:
    """Return the quota in MB in keel's own drop-in."""
    return _in_drop_ins(host, [host.paths.etcd_drop_in])


def of_operator(host: Host) -> int | None:
    """Return the quota in MB with which `systemctl edit etcd` overrides keel's drop-in."""
    every = unit_environment.drop_ins(host.files, host.paths.root, ETCD_UNIT)
    return _in_drop_ins(host, (path for path in every if path.name > host.paths.etcd_drop_in.name))


def _in_drop_ins(host: Host, paths: Iterable[Path]) -> int | None:
    found = unit_environment.of_drop_ins(host.files, host.paths.root, ETCD_UNIT, paths)
    return in_environment(found.variables)


def in_environment(variables: Mapping[str, str]) -> int | None:
    """Return the quota in MB. etcd reads the number as Go does, where a leading 0 means octal."""
    with suppress(ValueError):
        size = int(re.sub(r"^\+?0(?=[0-9_])", "0o", variables.get(VARIABLE, "")), 0)
        if 0 < size < 1 << 63:
            return max(1, size >> 20)
    return None
