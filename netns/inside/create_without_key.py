"""Creates a mesh without a recovery key, as `keel mesh create` did up to keel 0.11."""

from __future__ import annotations

import os
import sys

try:
    from keel.mesh.recovery.first_key import default_file  # noqa: F401
except ImportError:  # An earlier release is installed, whose command makes no key.
    os.execlp("keel", "keel", "mesh", "create")

from keel.entrypoints.composition_root import compose
from keel.mesh import etcd_hooks
from keel.mesh.lifecycle import create
from keel.mesh.node import spec_file


def main() -> None:
    host = compose(verbose=False, stderr=sys.stderr)
    spec = spec_file.load(host)
    etcd_hooks.after_create(host, spec, create.create(host, spec).value)


main()
