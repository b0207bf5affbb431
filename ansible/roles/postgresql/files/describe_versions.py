"""Prints the major versions of PostgreSQL that this host runs or can install, as JSON.

With the argument `refresh`, a host without a cluster first updates apt's indexes.
"""

import json
import re
import subprocess
import sys
from pathlib import Path

CONFIG = Path("/etc/patroni/config.yml")


def output(*argv: str) -> str:
    # apt fails if any source is dead, but still reads the others.
    return subprocess.run(argv, check=False, capture_output=True, text=True, timeout=600).stdout


def numbers(pattern: str, text: str) -> list[int]:
    return sorted(set(map(int, re.findall(pattern, text, re.MULTILINE))))


def in_paths(pattern: str) -> list[int]:
    return numbers(r"/postgresql/(\d+)/", "\n".join(map(str, Path("/").glob(pattern))))


def main() -> None:
    config = CONFIG.read_text() if CONFIG.exists() else ""
    cluster = numbers(r"data_dir: /var/lib/postgresql/(\d+)/keel", config)
    cluster += in_paths("var/lib/postgresql/*/keel/PG_VERSION")
    available = in_paths("usr/lib/postgresql/*/bin/postgres")
    defaults = []
    if not cluster or cluster[0] not in available:
        if sys.argv[1] == "refresh":
            output("apt-get", "update", "-q")
        # apt also knows the name of a package that no source offers any more.
        known = numbers(r"^postgresql-(\d+)$", output("apt-cache", "pkgnames", "postgresql-"))
        offers = output("apt-cache", "madison", "postgresql", *map("postgresql-{}".format, known))
        available += numbers(r"^ *postgresql-(\d+) \|", offers)
        defaults = numbers(r"^ *postgresql \| +(\d+)", offers)
    json.dump({"cluster": cluster, "available": available, "defaults": defaults}, sys.stdout)


if __name__ == "__main__":
    main()
