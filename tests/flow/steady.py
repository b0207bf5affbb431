"""Compares the output of `keel mesh status --long` with golden files.

up.txt has the whole JSON document and the text of a healthy member. Every other file has only the
lines of text that are not in up.txt. fields.txt lists the fields of the document.

`KEEL_GOLDEN=write` rewrites the files. Rewrite up.txt first, because the other files depend on it.
"""

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from keel.cli.command_types import lines_report
from keel.cli.status_text import status_lines
from keel.mesh.monitoring.deciding.status_document import Status, to_json
from keel.values.record_types import replace

GOLDEN = Path(__file__).parent / "golden"
WHOLE = GOLDEN / "up.txt"
FIELDS = dict(line.split(": ") for line in (GOLDEN / "fields.txt").read_text().splitlines())
_SECONDS = re.compile(r"(\dT\d\d:\d\d):\d\dZ")


def steady(found: Status) -> Status:
    """Replace the digest, formation, IDs and serials with fixed values, so that a golden file
    changes only if the meaning of the output changes."""
    etcd = found.etcd
    if etcd.formation is not None:
        etcd = replace(etcd, formation="f" * 16, cluster_id="c" * 16)
    ids: dict[str | None, str] = {
        member.id: f"{number:016x}"
        for number, member in enumerate(etcd.members, 1)
        if member.id is not None
    }
    etcd = replace(
        etcd,
        leader=ids.get(etcd.leader, etcd.leader),
        members=tuple(replace(member, id=ids.get(member.id)) for member in etcd.members),
        certificates=tuple(
            replace(certificate, serial=f"{number:040x}")
            for number, certificate in enumerate(etcd.certificates, 1)
        ),
    )
    return replace(found, mesh=replace(found.mesh, digest="0" * 32), etcd=etcd)


def steady_text(text: str) -> str:
    """Round times down to the minute, so that the duration of the setup does not matter."""
    return _SECONDS.sub(r"\1:00Z", text)


def status_text(found: Status, *, long: bool = False) -> str:
    return lines_report(status_lines(found, long=long), None).text


def expect(state: str, found: Status, *more: str) -> None:
    """Assert that the status, followed by the lines in `more`, matches the state's golden file."""
    found = steady(found)
    document = to_json(found)
    text = steady_text("\n".join((status_text(found, long=True), *more, "")))
    golden = GOLDEN / f"{state}.txt"
    if golden == WHOLE:
        text = steady_text(json.dumps(document, indent=2, sort_keys=True)) + "\n\n" + text
    else:
        before = set(WHOLE.read_text().splitlines())
        text = "".join(f"{line}\n" for line in text.splitlines() if line not in before)
    if os.environ.get("KEEL_GOLDEN") == "write":
        golden.write_text(text)
    assert text == golden.read_text()
    short = status_text(found).splitlines()
    whole_hints = replace(
        found,
        warnings=tuple(replace(one, likely="") for one in found.warnings),
        advice=tuple(replace(one, likely="") for one in found.advice),
    )
    in_both = set(status_text(whole_hints).splitlines())
    assert in_both <= set(status_text(found, long=True).splitlines())
    assert [line for line in short if len(line) > 80] == []
    assert dict(_fields(document, "document")).items() <= FIELDS.items()


def _fields(value: Any, path: str) -> Iterator[tuple[str, str]]:
    """Yield the path and the field names of every object in a document."""
    if isinstance(value, dict):
        yield path, " ".join(sorted(value))
        for name, item in value.items():
            yield from _fields(item, f"{path}.{name}")
    for item in value if isinstance(value, list) else ():
        yield from _fields(item, f"{path}[]")
