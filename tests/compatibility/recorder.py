"""Runs one release's simulation, and records everything that a program could read.

    python -P recorder.py DIRECTORY SEQUENCE...

`keel` and `tests` come from that release, so this file imports nothing from its own directory.
"""

import gc
import json
import multiprocessing
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import tests.conftest  # noqa: F401  # Puts the nodes' disks in memory.
from keel.mesh.monitoring.alerting import notify
from tests.simulation import play, speed
from tests.simulation.site import Site


def main(directory, sequences):
    speed.install()
    starts = {replace(play.Start.parse(play.read_sequence(one)[0]), seed=0) for one in sequences}
    for start in starts:  # Each child gets a copy of these meshes.
        with tempfile.TemporaryDirectory() as scratch:
            start.world(Path(scratch))
    gc.freeze()
    with multiprocessing.get_context("fork").Pool(maxtasksperchild=1) as pool:
        pool.starmap(record, [(one, directory / one.name) for one in sequences], chunksize=1)


def record(sequence, target):
    commands, alerts, metrics = [], set(), set()
    real_type, real_status, real_textfile = Site.type, Site.status, notify.write_textfile

    def typed(site, machine, line, kill=None):
        result = real_type(site, machine, line, kill)
        commands.append((line, result.status, result.document))
        return result

    def status(site, machine):
        document = real_status(site, machine)
        commands.append(("mesh status", 0, document))
        return document

    def write_textfile(host, now, warnings, gauges, **options):
        alerts.update((one.code, one.severity, one.subject) for one in warnings)
        metrics.update(sample for _, _, sample in gauges)
        real_textfile(host, now, warnings, gauges, **options)

    Site.type, Site.status, notify.write_textfile = typed, status, write_textfile
    fault = play.play(*play.read_sequence(sequence), is_strict=True).fault
    seen = {"commands": commands, "alerts": sorted(alerts), "metrics": sorted(metrics)}
    target.write_text(json.dumps({"fault": fault and fault.kind, **seen}))
    print(f"{target.parent.name}: {sequence.name}: {fault.kind if fault else 'passed'}", flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), list(map(Path, sys.argv[2:])))
