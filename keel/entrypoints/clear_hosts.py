"""Removes keel's block from /etc/hosts. dpkg runs this program before it removes the package."""

import sys

from keel.entrypoints.composition_root import compose
from keel.mesh.node import hosts_file


def run() -> int:
    hosts_file.clear(compose(verbose=False, stderr=sys.stderr))
    return 0
