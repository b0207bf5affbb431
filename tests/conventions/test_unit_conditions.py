"""Limits in the unit files that keep two passes, or an unconfigured etcd, from running."""

from pathlib import Path

import keel
from keel.mesh.node.last_pass import SILENT_SECONDS
from keel.places.paths import Paths

SYSTEMD = Path(keel.__file__).parent.parent / "systemd"


def value_of(unit, setting):
    lines = (SYSTEMD / unit).read_text().splitlines()
    (line,) = (line for line in lines if line.startswith(f"{setting}="))
    return line.removeprefix(f"{setting}=")


def minutes(text):
    return int(text.removesuffix("min"))


def test_a_tend_that_hangs_is_stopped_before_the_timer_counts_as_silent():
    limit = value_of("keel-mesh-etcd.service", "TimeoutStartSec")
    period = value_of("keel-mesh-etcd.timer", "OnUnitActiveSec")
    assert (minutes(period) + minutes(limit)) * 60 < SILENT_SECONDS


def test_the_fast_timer_gives_a_tend_as_much_time_as_the_etcd_timer():
    limit = value_of("keel-mesh-etcd.service", "TimeoutStartSec")
    assert value_of("keel-mesh-etcd-fast.service", "TimeoutStartSec") == limit


def test_etcd_does_not_start_without_a_member_certificate():
    condition = value_of("10-keel.conf", "ConditionPathExists")
    assert condition == str(Paths().etcd_config / "member.pem")
