"""What `keel mesh etcd form` makes of a member that serves already, or has a wrong clock."""

from datetime import timedelta

import pytest

from keel.mesh.etcd_form import measure
from keel.ports.local_etcd import ForeignEtcd
from keel.results.errors import Refused
from tests.flow.etcd.form.form_kit import without_root
from tests.flow.growing import three_in_a_cluster
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours


def test_keel_s_own_etcd_is_not_foreign(tmp_path):
    world = three_in_a_cluster(tmp_path)
    assert measure.measure(world.host("b"), world.spec("b"), ()).foreign is ForeignEtcd.NONE


def test_a_member_whose_clock_is_far_off_stops_the_form(tmp_path):
    world = without_root(tmp_path)
    world.net.nodes["c"].clock.wrong_by = timedelta(seconds=4000)
    with raises(Refused, "form-silent"):
        world.plan_form("a")
