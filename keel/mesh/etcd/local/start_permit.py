"""A permit lets the start guard skip a check that another process has just made.

Importing the start check takes two seconds on a busy machine, and would delay a bootstrap. So the
process that starts etcd for a bootstrap runs the check itself, and writes a permit. This module
must not import anything that is slow to load.

Invariants:
(T1) A permit is valid once, in this boot, for a few seconds, and only while no file that the check
     read has changed. Otherwise the guard runs the full check.
(T2) Only a start without data gets a permit. A start with data must query the other members.
"""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING

from keel.paths import Paths

if TYPE_CHECKING:
    from keel.ports import Files

PERMIT_SECONDS = 15.0  # etcd is started right after the permit, but a busy machine is slow


def this_boot(files: Files, paths: Paths) -> str:
    """Return the kernel's ID of the current boot."""
    return (files.read(paths.boot_id) or b"").decode("ascii", "replace").strip()


def issue(files: Files, paths: Paths, *, boot: str, now: float, loads: bytes) -> None:
    """Write a permit for the current content of the files. `now` is the monotonic time.

    `loads` is the content for etcd-loaded.json. That file is written only when the permit is used,
    because another start of etcd may come first.
    """
    seen = _hash_inputs(files, paths)
    permit = {"boot": boot, "time": now, "seen": seen, "loads": json.loads(loads)}
    files.make_dir(paths.run)
    files.write(paths.etcd_permit, json.dumps(permit).encode())


def consume(files: Files, paths: Paths, *, boot: str, now: float, invocation: str) -> bool:
    """Delete the permit, and return whether it was valid."""
    raw = files.read(paths.etcd_permit)
    if raw is None:
        return False
    files.remove(paths.etcd_permit)
    try:
        permit = json.loads(raw)
        fresh = permit["boot"] == boot and 0.0 <= now - permit["time"] <= PERMIT_SECONDS
        loaded = {**permit["loads"], "invocation": invocation}
    except (ValueError, TypeError, KeyError):
        return False
    if not fresh or permit.get("seen") != _hash_inputs(files, paths):
        return False
    files.write(paths.etcd_loaded, json.dumps(loaded).encode())
    return True


def _hash_inputs(files: Files, paths: Paths) -> str:
    """Return a hash of all files that the start check depends on."""
    total = hashlib.sha256()
    installed = [paths.etcd_config / name for name in files.names(paths.etcd_config)]
    state = (paths.etcd_cluster, paths.etcd_record, paths.etcd_trust, paths.etcd_marker)
    for path in (*installed, *state, paths.disk_age, paths.etcd_drop_in, paths.etcd_condition):
        content = files.read(path)
        digest = "-" if content is None else hashlib.sha256(content).hexdigest()
        total.update(f"{path} {digest}\n".encode())
    total.update(" ".join(files.names(paths.etcd_data)).encode())
    return total.hexdigest()
