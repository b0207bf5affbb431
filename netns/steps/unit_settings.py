"""keel reads a unit's settings as real systemd does, in each case of the quick tests."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from netns import inside
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import Report
from tests.spec import unit_cases

COMPARE = Path(inside.__file__).parent / "unit_environment.py"


def compare_with_systemd(lab: Lab, report: Report, name: Name) -> None:
    for label, case in unit_cases.CASES.items():
        found = _start(lab, name, case.settings, case.files)
        agree = found["systemd"] == found["shown"] == case.variables
        report.expect(agree, f"keel and systemd agree on {label}: {found}")
    lines = "".join(
        f"{variable}={json.dumps(value)}\n"
        for variable, value in unit_cases.ARGUMENT_VARIABLES.items()
    )
    found = _start(lab, name, unit_cases.LOADS, {"one": lines}, unit_cases.ARGUMENTS)
    arguments = found["arguments"]
    report.expect(arguments == unit_cases.EXPANDED, f"systemd expands the arguments to {arguments}")


def _start(
    lab: Lab, name: Name, settings: str, files: Mapping[str, str], arguments: str = ""
) -> Any:
    paths = {f"{unit_cases.DIR}/{file}": content for file, content in files.items()}
    given = json.dumps([f"[Service]\n{settings}\n", paths, arguments])
    return json.loads(lab.exec(name, ["python3", "-", given], input=COMPARE.read_text()).stdout)
