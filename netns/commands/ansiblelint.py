"""`netns/ansiblelint` checks the Ansible collection with Debian 13's ansible-lint.

It also checks that Debian 12's ansible-core parses every playbook far enough to be refused.
"""

from __future__ import annotations

import os
import sys

from netns.images import image
from netns.images.sandbox import SandboxFailed, run_in_layers
from netns.images.sources import CHECKOUT

# The linter writes into the collection's directory, so it gets a copy.
SCRIPT = """
cp -a /run/collection /tmp/collection
cd /tmp/collection
ansible-galaxy collection install .
ansible-lint --offline --strict --nocolor
"""
REFUSALS = """
ansible-galaxy collection install /run/collection
export PYTHONPATH=/opt/bookworm/usr/lib/python3/dist-packages
for name in $(basename --suffix .yml /run/collection/playbooks/*.yml); do
    python3 -m ansible playbook "keel.cluster.$name" >/tmp/output 2>&1 || true
    grep -q 'this is 2.14.*pipx install' /tmp/output || { cat /tmp/output; exit 1; }
done
"""


def main() -> int:
    """Return 0 if the linter has no finding."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/ansiblelint: error: the lab requires root\n")
        return 77
    binds = {CHECKOUT / "ansible": "/run/collection"}
    try:
        run_in_layers(image.roots("linter"), SCRIPT, what="ansible-lint", binds=binds)
        run_in_layers(image.roots("oldansible"), REFUSALS, what="ansible-core 2.14", binds=binds)
    except (image.NoMirror, SandboxFailed) as error:
        sys.stderr.write(f"netns/ansiblelint: error: {error}\n")
        return 1
    return 0
