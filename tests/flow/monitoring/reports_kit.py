"""The reports of a healthy voter, in which a test changes single facts."""

from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding.situation import Situation
from keel.mesh.monitoring.observing.status import collect_all
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from tests.flow.growing import three_in_a_cluster


def healthy_voter(scratch):
    """Return what a sees in a cluster of a, b and c. The situation's warning is arbitrary."""
    world = three_in_a_cluster(scratch)
    mesh, etcd = collect_all(State(world.host("a")))
    now = world.net.clock.now()
    return Situation(warning=warn(Code.CLONE), problems=(), mesh=mesh, etcd=etcd, now=now)
