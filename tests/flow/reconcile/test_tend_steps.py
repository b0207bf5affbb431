"""The declarations of the tend's steps agree with earlier releases, and with what the steps do."""

from collections import defaultdict

import pytest

from keel.errors import PeerError
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.lifecycle import invite_cancellation
from keel.mesh.node import self_record, store, tend_steps
from keel.mesh.node.tend_steps import AFTER_REMOVAL, OF_CLIENT, WITH_ETCD, WITHOUT_ETCD
from keel.mesh.reconcile import tend
from keel.system.files import DurableFiles
from keel.unit_names import ETCD_UNIT
from tests.cases import cases
from tests.flow.commands import typed
from tests.flow.etcd.cluster.reset_kit import reset
from tests.flow.etcd.rotation import rotation_kit
from tests.flow.growing import grow
from tests.flow.recovery.key_kit import key_file
from tests.flow.world import World
from tests.records import replace

NAMES = """signer memory credentials claims renewal client-port revocation crl reset birth etcd
roots rotation served superseded relay programs expulsion membership replacement place space lived
snapshot updates recovery alerts"""
CLIENT_NAMES = "signer credentials renewal crl served programs relay recovery alerts"
RUNNING_ETCD = "the running etcd"


@cases(
    "steps, names",
    {
        "with etcd": (WITH_ETCD, NAMES),
        "client": (OF_CLIENT, CLIENT_NAMES),
        "without etcd": (WITHOUT_ETCD, "relay recovery alerts"),
        "removed": (AFTER_REMOVAL, "removed alerts"),
    },
)
def test_a_pass_has_the_names_that_programs_know_and_each_step_follows_its_needs(steps, names):
    assert [step.name for step in steps] == names.split()
    for position, step in enumerate(steps):
        assert not set(step.needs) & set(steps[position:]), step.name


def test_every_step_has_a_function_and_a_title_of_its_own():
    steps = {*WITH_ETCD, *AFTER_REMOVAL}
    assert tend.ACTIONS.keys() == steps
    assert len({step.title for step in steps}) == len(steps)


class WatchedFiles(DurableFiles):
    """Notes the paths that are read and written. Every step reads the roster and the failures, so
    those prove nothing."""

    def __init__(self, node, inputs, outputs):
        super().__init__(node.disk)
        self._node, self._inputs, self._outputs = node, inputs, outputs

    def read(self, path, **options):
        paths = self._node.paths
        if path != paths.etcd_failures and path.parent != paths.roster:
            self._inputs.add(path.relative_to(self._node.root))
        return super().read(path, **options)

    def write(self, path, data, **options):
        self._outputs.add(path.relative_to(self._node.root))
        super().write(path, data, **options)


class WatchedWorld(World):
    """Runs each step in a pass of its own, so that no step uses the files that another has read."""

    def __init__(self, scratch):
        super().__init__(scratch)
        self.inputs, self.outputs = defaultdict(set), defaultdict(set)

    def tend(self, name):
        if not self_record.is_capable(self.host(name), self.spec(name)):
            return super().tend(name)
        return tuple(self._run_watched(name, step) for step in WITH_ETCD)

    def _run_watched(self, name, step):
        node, inputs, outputs = self.net.nodes[name], self.inputs[step], self.outputs[step]

        def etcd_at(address):
            inputs.add(RUNNING_ETCD)
            return node.etcd_at(address)

        host = replace(node.host, files=WatchedFiles(node, inputs, outputs), etcd_at=etcd_at)
        before = self._etcd_of(node)
        result = tend.Pass(host).run(step)
        if self._etcd_of(node) != before:
            outputs.add(RUNNING_ETCD)
        return result

    def _etcd_of(self, node):
        """This value changes when etcd starts, and when a cluster loses or gains a member."""
        members = [len(cluster.members) for cluster in self.etcd.births()]
        return node.units.state(ETCD_UNIT).invocation_id, members


def live(world):
    """Give work to every step that another step needs."""
    for name in "ade":
        world.node(name)
    world.create("a")
    for name in "bc":  # A join would get the certificate and the cluster record without a tend.
        world.admit(name, mode="cloud")
    for name in "bc":
        world.make_capable(name)
    world.rest(*"abc")
    assert typed(world, "a", f"mesh recovery-key {key_file(world)}")[0] == 0
    assert typed(world, "b", "mesh etcd credentials patroni --owner postgres")[0] == 0
    token = world.invite("a")
    world.net.lose("request", source="e", path="/v1/hello", count=999)
    with pytest.raises(PeerError):
        world.join("e", token)
    invite_cancellation.cancel(world.host("a"), world.spec("a"), token.invite)
    world.admit("d", "b")
    grow(world, *"abcd")
    world.leave("d")
    with store.locked(world.host("a")):
        stale_signer.suspend_signing(world.host("a"))
    world.timers(*"abc", rounds=2)
    rotation_kit.start(world)
    rotation_kit.until(world, RotationPhase.SWITCHED)
    world.etcd.write_logs()
    world.net.partition("a", "bc")
    world.net.clock.sleep(60)
    reset(world, "b", "c")
    world.net.heal()
    world.timers(*"abc")


@pytest.mark.lives
def test_a_step_reads_what_each_of_its_needs_writes(tmp_path):
    world = WatchedWorld(tmp_path)
    live(world)
    unused = [
        f"{step.name} does not use {need.name}"
        for step in WITH_ETCD
        if step is not tend_steps.ALERTS  # This step uses failures, and no step fails here.
        for need in step.needs
        if not world.inputs[step] & world.outputs[need]
    ]
    assert unused == []
