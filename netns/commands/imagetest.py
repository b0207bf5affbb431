"""`netns/imagetest` runs tests with Debian 13's Python and packages.

By default it runs the unit and flow tests that `make test` leaves out, and zlint on every kind of
certificate and CRL. With --coverage it runs the quick tests and those of `make test-hours` instead,
and checks the line coverage of keel/mesh. Branch coverage doubles the time, and is left to `make
coverage`.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from pathlib import Path

from netns import suites
from netns.images import image, sources
from netns.images.sandbox import SandboxFailed, run_in_layers

PREPARE = """
cp -a /run/source /tmp/source
cd /tmp/source
python3 --version
pytest="python3 -m pytest -n 2 --dist worksteal"
"""
SLOWER_TESTS = """
python3 -m tests.etcdpki.linters --out /tmp/pki-lint --need openssl zlint
not_quick="(simulated_hours or programs) and not (long or exhaustive)"
$pytest -m "not tools and (slow or fuzz or ($not_quick))" --durations=20 {options} tests
"""
COVERAGE = """
COVERAGE_CORE=sysmon $pytest --cov --cov-config=tests/coveragerc \\
    --cov-report=term-missing:skip-covered \\
    -m "not tools and not slow and not fuzz and not long and not exhaustive" tests
"""


def main() -> int:
    """Return 0 if all tests passed."""
    parser = argparse.ArgumentParser(prog="netns/imagetest", description=__doc__)
    parser.add_argument("--coverage", action="store_true", help="check the line coverage")
    text = "run only the third of the slower tests that belongs to `netns/plan shard`"
    parser.add_argument("--third", action="store_true", help=text)
    asked = parser.parse_args()
    third = suites.third_of(suites.selected_shard(suites.read()))
    options = f"--third={third}" if asked.third else ""
    script = PREPARE + (COVERAGE if asked.coverage else SLOWER_TESTS.format(options=options))
    if os.geteuid() != 0:
        sys.stderr.write("netns/imagetest: error: the lab requires root\n")
        return 77
    with tempfile.TemporaryDirectory() as scratch:
        sources.copy_everything(Path(scratch))
        try:
            run_in_layers(
                image.roots("test"),
                script,
                what="the tests",
                binds={Path(scratch): "/run/source"},
            )
        except (image.NoMirror, SandboxFailed) as error:
            sys.stderr.write(f"netns/imagetest: error: {error}\n")
            return 1
    return 0
