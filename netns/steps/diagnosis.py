"""Runs `keel mesh doctor` on an appliance, and types the commands of its hints."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import Failed, Report
from netns.steps import hints

DOCTOR = ("keel", "mesh", "doctor")
SETTLE_SECONDS = 150.0  # A member needs 45 s to count as down, and a sync runs every minute.


def examine(lab: Lab, name: Name, argv: Sequence[str] = DOCTOR) -> dict[str, Any]:
    """Return the document, after checking the exit status of --check. Raises Failed."""
    done = lab.exec(name, [*argv, "--json", "--check"], check=False)
    found: dict[str, Any] = json.loads(done.stdout or "{}")
    own = [one for one in found.get("findings", []) if one["code"] != "member-critical"]
    if "findings" not in found or done.returncode != bool(own):
        raise Failed(f"doctor exits with {done.returncode}: {done.stdout}{done.stderr}")
    return found


def expect_first(
    lab: Lab, report: Report, name: Name, code: str, argv: Sequence[str] = DOCTOR
) -> hints.Raised:
    """Wait until the first finding has this code. Raises Failed."""
    finding = _wait_for(lab, name, [code], argv)[0]
    evidence = "; ".join(finding["evidence"])
    report.note(f"{name}: {code}: {finding['text']} [{evidence}] hint: {finding['remedy']}")
    return hints.Raised(lab=lab, report=report, name=name, code=code, hint=finding["remedy"])


def expect_none(lab: Lab, report: Report, *names: Name, argv: Sequence[str] = DOCTOR) -> None:
    """Wait until these appliances have no finding. Raises Failed."""
    for name in names:
        _wait_for(lab, name, [], argv)
    report.note(f"no finding on {', '.join(names)}")


def expect_results(lab: Lab, report: Report, name: Name, **wanted: str) -> None:
    """Wait until the named checks have these results. Raises Failed."""
    checks: list[dict[str, str]] = []

    def holds() -> bool:
        checks[:] = [one for one in examine(lab, name)["checks"] if one["name"] in wanted]
        return {one["name"]: one["result"] for one in checks} == wanted

    try:
        lab.wait(holds, SETTLE_SECONDS, "doctor")
    except TimeoutError:
        raise Failed(f"{name} should have the results {wanted}, not {checks}") from None
    report.note(f"{name}: {wanted}")


def expect_doubt(lab: Lab, report: Report, name: Name, chain: str) -> hints.Raised:
    """The last line of the doctor names the chain. Raises Failed."""
    last = lab.exec(name, DOCTOR).stdout.splitlines()[-1]
    is_named = last.startswith("Could not judge") and f"nftables chain {chain} (" in last
    report.expect(is_named, f"{name}: the last line names {chain}: {last}")
    return hints.Raised(lab=lab, report=report, name=name, code="firewall", hint=last)


def add_copies(lab: Lab, report: Report, name: Name) -> None:
    """Follow the last hint that a new cluster gets."""
    copies = expect_first(lab, report, name, "copy-missing")
    lab.put(name, "/root/copy.sh", "#!/bin/sh\ncat >/root/copy\n", mode=0o755)
    setting = "backup: {copies: [{type: command, argv: [/root/copy.sh]}]}"
    lab.exec(name, ["sh", "-c", f"echo '{setting}' >>/etc/keel/spec.yaml"])
    copies.type("keel mesh sync")
    copies.type("keel mesh etcd backup now")


def _wait_for(lab: Lab, name: Name, start: list[str], argv: Sequence[str]) -> list[dict[str, Any]]:
    findings: list[dict[str, Any]] = []

    def holds() -> bool:
        findings[:] = examine(lab, name, argv)["findings"]
        return [finding["code"] for finding in findings[:1]] == start

    try:
        lab.wait(holds, SETTLE_SECONDS, "doctor")
    except TimeoutError:
        raise Failed(f"{name} should find {start or 'nothing'} first, not {findings}") from None
    return findings
