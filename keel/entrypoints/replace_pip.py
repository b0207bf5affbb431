"""Removes the files of an installation with pip. The package's postinst runs this program."""

import sys

from keel.entrypoints.composition_root import compose


def run() -> int:
    compose(verbose=False, stderr=sys.stderr).installation.complete(etcd=False)
    return 0
