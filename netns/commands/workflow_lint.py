"""`make lint-workflows` checks GitHub's workflows with actionlint, which Debian lacks."""

from __future__ import annotations

import subprocess
import sys

from netns.images import conda
from netns.images.sources import CHECKOUT

VERSION = "1.7.12"


def main() -> int:
    try:
        program = conda.executable("actionlint", "actionlint", VERSION)
    except conda.Unavailable as error:
        sys.stderr.write(f"lint-workflows: error: {error}\n")
        return 77
    workflows = sorted((CHECKOUT / ".github/workflows").glob("*.yml"))
    return subprocess.run([program, *workflows], cwd=CHECKOUT, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
