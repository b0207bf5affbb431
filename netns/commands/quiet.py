"""`make quiet` checks that a healthy cluster fires none of the package's Prometheus alerts.

The cluster runs for an hour over the standard bad link, while a client writes. The metrics are
scraped every 30 seconds. Afterwards promtool evaluates the rules on those samples. etcd must also
have held no election. KEEL_QUIET_ELECTION_MS sets `etcd.election_ms`.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import defaultdict

from netns.commands.cli import EXPECTED
from netns.images import build, sources
from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.runner import end_like_ctrl_c
from netns.scenario import STANDARD, Failed, Report, is_void, measure_link
from netns.steps import etcdoptions, mesh, rekeying
from netns.steps.writer import Writer

EVERYONE = names(3)
SECONDS = int(os.environ.get("KEEL_QUIET_SECONDS", "3600"))
ELECTION_MS = os.environ.get("KEEL_QUIET_ELECTION_MS")
EVERY_SECONDS = 30
RULES = sources.CHECKOUT / "debian/monitoring/keel.rules.yml"
DIRECTORY = "/var/lib/prometheus/node-exporter"
SCRAPE = f"cat {DIRECTORY}/keel.prom; curl -s http://[::1]:2381/metrics"
SAMPLE = re.compile(r"^([a-z_]+)(?:\{(.*)\})? ([^ ]+)$", re.MULTILINE)

Series = dict[str, dict[int, str]]
"""Each series' values, by scrape number."""


def main() -> int:
    """Return 0 if no alert fired, and the leader stayed."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/quiet: error: the lab requires root\n")
        return 77
    end_like_ctrl_c()
    build.package_layer()
    lab, report = Lab(f"quiet-{os.getpid()}"), Report()
    try:
        with lab:
            lab.up(members=len(EVERYONE), link=STANDARD)
            pings = measure_link(lab, EVERYONE)
            report.note(f"link {STANDARD}: {pings}{' (out of range)' if is_void(pings) else ''}")
            for name in EVERYONE:
                lab.exec(name, ["mkdir", "-p", DIRECTORY])
                if ELECTION_MS:
                    etcdoptions.write(lab, name, f"election_ms: {ELECTION_MS}")
            mesh.join_all(lab, EVERYONE)
            writer = Writer(lab, EVERYONE[1])
            first_term = term(lab)
            series = watch(lab, report)
            elections = term(lab) - first_term
            writer.judge(report, EVERYONE)
        judge(series, report)
        report.expect(elections == 0, f"etcd held {elections} elections")
    except (Failed, *EXPECTED) as error:
        sys.stderr.write(f"netns/quiet: error: {error}\n")
        return 1
    return 0


def term(lab: Lab) -> int:
    """Return the highest raft term. Each election raises it."""
    return max(rekeying.leadership(lab, name)[1] for name in EVERYONE)


def watch(lab: Lab, report: Report) -> Series:
    """Scrape the metrics that the rules use from every member."""
    used = set(re.findall(r"\b(?:keel|etcd)_[a-z_]+", RULES.read_text()))
    series: Series = defaultdict(dict)
    begun = time.time()
    for number in range(SECONDS // EVERY_SECONDS):
        time.sleep(max(0.0, begun + number * EVERY_SECONDS - time.time()))
        for name in EVERYONE:
            for metric, labels, value in SAMPLE.findall(scrape(lab, name)):
                if metric in used:
                    output = ",".join(filter(None, (f'instance="{name}"', labels)))
                    series[f"{metric}{{{output}}}"][number] = since(begun, metric, value)
    missing = used - {one.partition("{")[0] for one in series} - {"keel_warning"}
    report.expect(
        not missing,
        f"scraped {len(series)} series for {SECONDS} s; missing metrics: {missing or 'none'}",
    )
    return series


def scrape(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["sh", "-c", SCRAPE], check=False).stdout


def since(begun: float, metric: str, value: str) -> str:
    """Make a timestamp relative to `begun`, because promtool's clock starts at 0."""
    return f"{float(value) - begun:.0f}" if metric.endswith("timestamp_seconds") else value


def judge(series: Series, report: Report) -> None:
    """Evaluate the rules. Raises Failed with the alerts that fired."""
    count = SECONDS // EVERY_SECONDS
    test = {
        "rule_files": [str(RULES)],
        "evaluation_interval": f"{EVERY_SECONDS}s",
        "tests": [
            {
                "interval": f"{EVERY_SECONDS}s",
                "input_series": [
                    {
                        "series": name,
                        "values": " ".join(map(values.get, range(count), ["_"] * count)),
                    }
                    for name, values in series.items()
                ],
                "promql_expr_test": [
                    {
                        "expr": f'count_over_time(ALERTS{{alertstate="firing"}}[{SECONDS}s])',
                        "eval_time": f"{SECONDS}s",
                        "exp_samples": [],
                    }
                ],
            }
        ],
    }
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
        json.dump(test, file)  # JSON is valid YAML.
        file.flush()
        done = subprocess.run(
            [os.environ["PROMTOOL"], "test", "rules", file.name],
            capture_output=True,
            text=True,
            check=False,
        )
    outcome = done.stderr if done.returncode else "no alert fired"
    report.expect(done.returncode == 0, outcome)
