"""`netns/imagetest`: runs the unit tests with Debian 13's own Python and packages, checks the line
coverage of keel/mesh, and runs zlint on every kind of certificate and CRL. Branch coverage doubles
the time and is left to `make coverage`.

In `make check` they run beside everything else. Those marked `slow` or `fuzz` take mostly the
CPU that scenarios leave idle. There are no xdist workers: each would collect all tests and make
every arrangement again."""

from __future__ import annotations

import os
import sys
import tempfile
from pathlib import Path

from netns import image, sources
from netns.sandbox import SandboxFailed, run_in_layers

SCRIPT = """
cp -a /run/source /tmp/source
cd /tmp/source
python3 --version
python3 -m tests.etcdpki.linters --out /tmp/pki-lint --need openssl zlint
setsid --wait sh -euc '
    [ ! -e /proc/self/autogroup ] || echo 10 > /proc/self/autogroup  # nice counts in a session only
    exec nice -n 10 python3 -m pytest -m "not tools and (slow or fuzz)" tests' > /tmp/slow 2>&1 &
COVERAGE_CORE=sysmon python3 -m pytest --cov --cov-config=tests/coveragerc \\
    --cov-report=term-missing:skip-covered \\
    -m "not tools and not slow and not fuzz and not long and not exhaustive" tests || failed=1
wait $! || failed=1
cat /tmp/slow
exit "${failed:-0}"
"""


def main() -> int:
    """0 when all tests passed."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/imagetest: error: needs root\n")
        return 77
    with tempfile.TemporaryDirectory() as scratch:
        sources.copy_everything(Path(scratch))
        try:
            run_in_layers(
                image.roots("test"),
                SCRIPT,
                what="zlint and the tests",
                binds={Path(scratch): "/run/source"},
            )
        except SandboxFailed as error:
            sys.stderr.write(f"netns/imagetest: error: {error}\n")
            return 1
    return 0
