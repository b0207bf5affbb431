"""The start guard: ExecStartPre of etcd.service. Exit status 0 lets etcd start.

The guard runs as root, outside etcd's sandbox. With a valid permit
(keel.mesh.etcd.local.start_permit) it returns at once. Otherwise it imports and runs the full
check.
"""

import os
import sys

from keel.mesh.etcd.local import start_permit
from keel.paths import Paths
from keel.spec import etcd_overrides
from keel.system.clock import SystemClock
from keel.system.files import DurableFiles


def run(paths: Paths | None = None) -> int:
    """Return 0 if etcd may start. Otherwise raise Refused."""
    paths = paths or Paths()
    files = DurableFiles()
    env = files.read(paths.etcd_config / etcd_overrides.ENV_FILE) or b""
    unchanged = etcd_overrides.find_override(os.environ, env) is None
    boot = start_permit.this_boot(files, paths)
    now = SystemClock().monotonic()
    invocation = os.environ.get("INVOCATION_ID", "")
    if unchanged and start_permit.consume(files, paths, boot=boot, now=now, invocation=invocation):
        sys.stderr.write("etcd may start: keel has just checked this start for the bootstrap\n")
        return 0
    from keel.entrypoints import etcd_start_check
    from keel.entrypoints.composition_root import compose

    etcd_start_check.check(compose(verbose=False, stderr=sys.stderr, paths=paths))
    return 0
