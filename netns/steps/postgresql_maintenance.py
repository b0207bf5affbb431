"""Reads the database's checks, offers updates of its packages, and breaks a standby."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from itertools import pairwise

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed, Report
from netns.steps import hints, repository
from netns.steps.postgresql import DATA, Writer

SERVERS = ("patroni", "postgresql-17")
UPDATES = "/srv/updates"
# Only the version changes, so the files and the maintainer scripts are Debian's.
REPACK = f"""
mkdir -p {UPDATES}
cd {UPDATES}
for package; do
    version=$(dpkg-query --show --showformat '${{Version}}' $package)+1
    dpkg-deb --raw-extract "$(ls {repository.DIRECTORY}/*/${{package}}_*.deb | head -n 1)" tree
    sed -i "s/^Version: .*/Version: $version/" tree/DEBIAN/control
    dpkg-deb -Znone --build tree $package.deb
    rm -r tree
done
for file in *.deb; do
    dpkg-deb --field $file
    echo "Filename: ./$file"
    echo "Size: $(stat -c %s $file)"
    echo "SHA256: $(sha256sum $file | cut -d ' ' -f 1)"
    echo
done >Packages
echo 'deb [trusted=yes] file:{UPDATES} ./' >/etc/apt/sources.list.d/updates.list
apt-get update -q
"""


def offer_updates(lab: Lab, names: Sequence[Name], packages: Sequence[str] = SERVERS) -> None:
    """Let apt offer Debian's packages again, with a version above the installed one."""
    for name in names:
        lab.exec(name, ["sh", "-ec", REPACK, "repack", *packages], timeout=repository.APT_SECONDS)


def expect_check(
    lab: Lab, report: Report, name: Name, check: str, state: str, text: str = ""
) -> str:
    """Wait until keel reports this state and text for postgresql-CHECK. Return the whole line."""
    argv = ["keel", "mesh", "checks", f"postgresql-{check}", "--json"]
    seen: list[dict[str, str]] = []

    def is_reported() -> bool:
        seen[:] = json.loads(lab.exec(name, argv, check=False).stdout).get("checks", [])
        return any(one["state"] == state and text in one["text"] for one in seen)

    try:
        lab.wait(is_reported, PATIENCE_SECONDS, check)
    except TimeoutError:
        raise Failed(f"{name}: {check} is not {state} with {text!r}: {seen}") from None
    report.note(f"{name}: postgresql-{check} is {state}: {seen[0]['text']}")
    return seen[0]["text"]


def type_hint(lab: Lab, name: Name, line: str, word: str) -> str:
    """Run the command of a check's line that has this word. keel shows it in single quotes."""
    (command,) = (one for one in re.findall(r" '([^']+)'", line) if word in one)
    return hints.on_terminal(lab, name, command)


def break_standby(lab: Lab, name: Name) -> None:
    """Take away a standby's log and crash it, so that its running Patroni cannot start it."""
    script = f"""
        server=$(head -n 1 {DATA}/postmaster.pid)
        mv {DATA}/pg_wal {DATA}/lost
        kill -QUIT $server
    """
    lab.exec(name, ["sh", "-ec", script])


def repair_timer(lab: Lab, name: Name, verb: str) -> None:
    """Stop or start the repairs, so that a standby stays broken for as long as a scenario needs."""
    lab.exec(name, ["systemctl", verb, "postgresql-repair.timer"])


def processes(lab: Lab, names: Sequence[Name]) -> set[tuple[Name, str]]:
    """Return the process IDs of Patroni and PostgreSQL on these hosts."""
    script = f"systemctl show --value -p MainPID patroni; head -n 1 {DATA}/postmaster.pid"
    return {
        (name, pid)
        for name in names
        for pid in lab.exec(name, ["sh", "-ec", script]).stdout.split()
    }


def pauses(writer: Writer, at_least: float = 1.0) -> list[float]:
    """Return the seconds of each pause between two commits of a writer."""
    gaps = (late - early for (_, early), (_, late) in pairwise(writer.acknowledged))
    return [round(gap, 1) for gap in gaps if gap >= at_least]
