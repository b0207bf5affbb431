"""apt removes keel-overlay-etcd together with keel, and the operator installs only keel again."""

from keel.places.unit_names import ETCD_UNIT
from tests.flow.arranged import given
from tests.flow.growing import three_voters
from tests.flow.held import warned

three = given(three_voters)


def test_the_status_names_the_missing_package(three):
    node = three.net.nodes["c"]
    node.units.stop(ETCD_UNIT)
    node.overlay_etcd_installed = False
    (down,) = (one for one in warned(three, "c") if one["code"] == "etcd-down")
    assert down["remedy"].startswith("install the package keel-overlay-etcd")
