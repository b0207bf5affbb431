"""`netns/imagetest` runs the unit tests with Debian 13's Python and packages.

It also checks the line coverage of keel/mesh, and runs zlint on every kind of certificate and CRL.
Branch coverage doubles the time, and is left to `make coverage`.

`make check-rest` runs these tests in parallel with everything else. The tests outlast the
scenarios, so they run in two processes, which keep both cores busy until the end.
"""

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
pytest="python3 -m pytest -n 2 --dist worksteal"
COVERAGE_CORE=sysmon $pytest --cov --cov-config=tests/coveragerc \\
    --cov-report=term-missing:skip-covered \\
    -m "not tools and not slow and not fuzz and not long and not exhaustive" tests || failed=1
$pytest -m "not tools and (slow or fuzz)" tests || failed=1
exit "${failed:-0}"
"""


def main() -> int:
    """Return 0 if all tests passed."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/imagetest: error: the lab requires root\n")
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
