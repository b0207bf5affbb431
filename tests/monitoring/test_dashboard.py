"""The packaged Prometheus rules and dashboard use only metrics that keel writes."""

import re
from pathlib import Path

import keel
from keel.mesh.monitoring.alerting import notify
from tests.flow.world import World
from tests.monitoring.textfile import exporter_on, gauges

SHIPPED = Path(keel.__file__).parent.parent / "debian" / "monitoring"


def test_keel_writes_every_metric_that_the_rules_and_the_dashboard_use(tmp_path):
    world = World(tmp_path)
    world.cluster("abc")
    world.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS)
    path = exporter_on(world, "a")
    world.tend("a")
    written = {name for name, *_ in gauges(path)}
    for path in SHIPPED.iterdir():
        asked = set(re.findall(r"\bkeel_\w+", path.read_text()))
        assert asked, path
        assert asked <= written, path


def test_the_manual_has_every_alert():
    alerts = re.findall(r"alert: (\w+)", (SHIPPED / "keel.rules.yml").read_text())
    page = (SHIPPED.parents[1] / "docs" / "reference-monitoring.md").read_text()
    assert alerts
    assert [one for one in alerts if f"`{one}`" not in page] == []
