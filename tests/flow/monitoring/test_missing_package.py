"""apt has left a package out or unconfigured, or systemd skips a service."""

import pytest

from keel.places.unit_names import (
    CHANNEL_SOCKET,
    CHANNEL_UNIT,
    ETCD_UNIT,
    PASSES_UNIT,
    SYNC_UNIT,
    TIMERS,
)
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_voters
from tests.flow.held import warned

three = given(three_voters)


def test_the_status_names_the_missing_package(three):
    """apt removes keel-overlay-etcd with keel, and the operator installs only keel again."""
    node = three.net.nodes["c"]
    node.units.stop(ETCD_UNIT)
    node.overlay_etcd_installed = False
    (down,) = (one for one in warned(three, "c") if one["code"] == "etcd-down")
    assert down["remedy"].startswith("install the package keel-overlay-etcd")


def test_an_unconfigured_package_is_one_warning_and_nothing_reports_success(three):
    node = three.net.nodes["c"]
    node.paths.upgrade_hold.mkdir(parents=True)
    for unit in (*TIMERS, CHANNEL_SOCKET):
        node.units.stop(unit)
    (warning,) = warned(three, "c")
    assert warning["remedy"].startswith("run `apt-get --fix-broken install`")
    assert document(three, "c", "spec apply")[1]["remedy"] == warning["remedy"]


@pytest.mark.parametrize("unit", [CHANNEL_UNIT, PASSES_UNIT, SYNC_UNIT])
def test_a_service_that_systemd_skips_does_not_count_as_working(three, unit):
    state = three.net.nodes["c"].units.unit(unit)
    state.active, state.is_skipped = False, True
    (warning,) = warned(three, "c")
    assert warning["text"].startswith(f"the unit {unit} was skipped by systemd")
