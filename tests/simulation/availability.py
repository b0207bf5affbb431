"""Intact voters that are a majority, and that reach each other, must serve without a command."""

from itertools import combinations

from keel.mesh.etcd.cluster import reset_record
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.state import State
from keel.places.unit_names import ETCD_UNIT
from tests.simulation.fault import Fault

PATIENCE_SECONDS = 450
"""A machine with new hardware waits five minutes, and only the slow timer may be running."""
PAUSE_SECONDS = 25


def check(site):
    """Time passes only while such a majority does not serve."""
    for _ in range(0, PATIENCE_SECONDS, PAUSE_SECONDS):
        if not (idle := _idle_majority(site)):
            return
        site.wait(PAUSE_SECONDS)
    if idle := _idle_majority(site):
        raise Fault("an intact majority does not serve", ", ".join(idle))


def _idle_majority(site):
    if not site.world.etcd.births() or site.serving_cluster():
        return None
    intact = [machine for machine in site.running_members() if _is_intact(site, machine)]
    for group in combinations(intact, site.writes.newest_cluster().quorum()):
        if all(_are_connected(site, *pair) for pair in combinations(group, 2)):
            return group
    return None


def _is_intact(site, machine):
    """The voter has all that it has acknowledged, and the machine has no fault of its own."""
    fake = site.nodes[machine]
    if not (site.responds(machine) and site.writes.has_newest_data(machine) and fake.machine.free):
        return False
    state, process = State(fake.host), site.world.etcd.processes.get(machine)
    is_ended = state.cluster.stage is not Stage.FORMED or reset_record.has_ended(state)
    is_stopped = fake.units.unit(ETCD_UNIT).masked or fake.paths.etcd_reset.exists()
    is_held = process and process.is_held
    return not (is_ended or is_stopped or is_held or _lacks_signer(site, machine, state))


def _lacks_signer(site, machine, state):
    """`replace-ca-now` has ended the voter's certificate, and only the signer can give another."""
    issuer = state.intermediate and state.intermediate[1].certificate.issuer
    is_trusted = issuer in [root.subject for root in state.roots]
    return not (is_trusted or any(site.reaches(machine, signer) for signer in site.signers()))


def _are_connected(site, one, other):
    """A voter that has missed a new root has no certificate that the others accept."""
    roots = [set(State(site.nodes[machine].host).roots) for machine in (one, other)]
    return site.reaches(one, other) and site.reaches(other, one) and roots[0] == roots[1]
