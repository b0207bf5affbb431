"""Reads etcd's quota from the drop-ins of etcd.service.

The files are read instead of systemd's merged view, in which a quota from `systemctl edit etcd`
cannot be told from an equal quota that keel has installed.
"""

import contextlib
import re
from pathlib import Path

from keel.errors import KeelError
from keel.ports import Host

VARIABLE = "ETCD_QUOTA_BACKEND_BYTES"
MAX_FILE_BYTES = 1 << 20


def installed(host: Host) -> int | None:
    """Return the quota in MB in keel's own drop-in."""
    return _in_drop_in(host, host.paths.etcd_drop_in)


def of_operator(host: Host) -> int | None:
    """Return the quota in MB with which `systemctl edit etcd` overrides keel's drop-in."""
    own = host.paths.etcd_drop_in
    for name in reversed(host.files.names(own.parent)):  # For systemd, the last name wins.
        if name > own.name and name.endswith(".conf"):
            with contextlib.suppress(KeelError):  # A link to /dev/null masks a drop-in.
                if quota_mb := _in_drop_in(host, own.with_name(name)):
                    return quota_mb
    return None


def _in_drop_in(host: Host, path: Path) -> int | None:
    raw = host.files.read_shared(path, max_bytes=MAX_FILE_BYTES) or b""
    without_comments = re.sub(r"(?m)^\s*[#;].*", "", raw.decode(errors="replace"))
    return in_assignments(without_comments)


def in_assignments(text: str) -> int | None:
    """Return the quota in MB that a drop-in or a list of variables sets."""
    found = re.findall(rf"\b{VARIABLE}=([1-9][0-9]{{0,17}})\b", text)
    return max(1, int(found[-1]) >> 20) if found else None
