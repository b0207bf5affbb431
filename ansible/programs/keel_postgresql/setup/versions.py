"""Prints the major versions of PostgreSQL that this host runs or can install, as JSON.

With the argument `refresh`, a host without a cluster first updates apt's indexes.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence

from keel_postgresql.host import Host

APT_SECONDS = 600


def apt(host: Host, *argv: str) -> str:
    """apt fails if any source is dead, but still reads the others. It may need root's proxy."""
    return host.run(*argv, as_root=True, seconds=APT_SECONDS, environment=os.environ).output


def numbers(pattern: str, text: str) -> list[int]:
    return sorted(set(map(int, re.findall(pattern, text, re.MULTILINE))))


def in_paths(host: Host, pattern: str) -> list[int]:
    return numbers(r"/postgresql/(\d+)/", "\n".join(map(str, host.layout.root.glob(pattern))))


def main(host: Host, arguments: Sequence[str]) -> int:
    config = host.layout.config.read_text() if host.layout.config.exists() else ""
    cluster = numbers(r"data_dir: /var/lib/postgresql/(\d+)/keel", config)
    cluster += in_paths(host, "var/lib/postgresql/*/keel/PG_VERSION")
    available = in_paths(host, "usr/lib/postgresql/*/bin/postgres")
    defaults = []
    if not cluster or cluster[0] not in available:
        if arguments[0] == "refresh":
            apt(host, "apt-get", "update", "-q")
        # apt also knows the name of a package that no source offers any more.
        known = numbers(r"^postgresql-(\d+)$", apt(host, "apt-cache", "pkgnames", "postgresql-"))
        offers = apt(
            host, "apt-cache", "madison", "postgresql", *map("postgresql-{}".format, known)
        )
        available += numbers(r"^ *postgresql-(\d+) \|", offers)
        defaults = numbers(r"^ *postgresql \| +(\d+)", offers)
    host.say(json.dumps({"cluster": cluster, "available": available, "defaults": defaults}))
    return 0
