"""ExecStartPre of etcd.service, as root and outside its sandbox. Exit status 0 lets etcd start.

Importing the start check takes two seconds on a busy machine, and a bootstrap would wait for it. So
the process that starts etcd for a bootstrap runs the check itself and leaves a permit.

(T1) A permit is valid once, in this boot, for seconds, and while no file that the check read has
     changed. Otherwise the guard runs the full check.
(T2) There is a permit only for a start without data: with data, the peers have to be asked.
"""

import hashlib
import json
import os
import sys

from keel.paths import Paths
from keel.spec import etcd_overrides
from keel.system.clock import SystemClock
from keel.system.files import DurableFiles

PERMIT_SECONDS = 15.0  # a start follows its permit at once; a busy machine may take seconds for it


def run(paths: Paths | None = None) -> int:
    """Raises Refused when etcd may not start."""
    paths = paths or Paths()
    files = DurableFiles()
    env = files.read(paths.etcd_config / etcd_overrides.ENV_FILE) or b""
    unchanged = etcd_overrides.find_override(os.environ, env) is None
    boot, now = this_boot(files, paths), SystemClock().monotonic()
    invocation = os.environ.get("INVOCATION_ID", "")
    if unchanged and consume(files, paths, boot=boot, now=now, invocation=invocation):
        sys.stderr.write("etcd may start: a bootstrap, judged a moment ago\n")
        return 0
    from keel.entrypoints import etcd_start_check
    from keel.entrypoints.composition_root import compose

    etcd_start_check.check(compose(verbose=False, stderr=sys.stderr, paths=paths))
    return 0


def this_boot(files: DurableFiles, paths: Paths) -> str:
    return (files.read(paths.boot_id) or b"").decode("ascii", "replace").strip()


def issue(files: DurableFiles, paths: Paths, *, boot: str, now: float, loads: bytes) -> None:
    """Leave a permit for the files as they are; `now` is monotonic. `loads` becomes
    etcd-loaded.json only when the permit is used, because another start may come first."""
    seen = _hash_inputs(files, paths)
    permit = {"boot": boot, "time": now, "seen": seen, "loads": json.loads(loads)}
    files.make_dir(paths.run)
    files.write(paths.etcd_permit, json.dumps(permit).encode())


def consume(files: DurableFiles, paths: Paths, *, boot: str, now: float, invocation: str) -> bool:
    """Use the permit up; whether it was valid."""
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


def _hash_inputs(files: DurableFiles, paths: Paths) -> str:
    """A hash of all files that the start check depends on."""
    total = hashlib.sha256()
    installed = [paths.etcd_config / name for name in files.names(paths.etcd_config)]
    state = (paths.etcd_cluster, paths.etcd_record, paths.etcd_trust, paths.etcd_marker)
    for path in (*installed, *state, paths.disk_age, paths.etcd_drop_in, paths.etcd_condition):
        content = files.read(path)
        digest = "-" if content is None else hashlib.sha256(content).hexdigest()
        total.update(f"{path} {digest}\n".encode())
    total.update(" ".join(files.names(paths.etcd_data)).encode())
    return total.hexdigest()
