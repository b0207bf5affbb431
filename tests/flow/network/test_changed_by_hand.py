"""Manual changes to the interface, its peers, the channel's port and keel's units.

The status reports each change until the next sync or `keel spec apply` repairs it.
"""

import errno

import pytest

from keel.mesh.channel.refusals import plain
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding import status_warnings
from keel.mesh.monitoring.observing import own_services
from keel.mesh.monitoring.observing.status import collect_all
from keel.mesh.node import spec_file, units as own_units
from keel.mesh.reconcile import apply
from keel.places.unit_names import (
    CHANNEL_SOCKET,
    CHANNEL_UNIT,
    PASSES_UNIT,
    SYNC_TIMER,
    SYNC_UNIT,
    TEND_TIMER,
)
from keel.ports.units import UnitFailure
from keel.results.errors import DiskTrouble, ProcFailed
from keel.values.types import Secret
from tests.cases import cases
from tests.flow.commands import document
from tests.flow.network.peers_kit import device, hears
from tests.flow.world import World


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", mode="cloud")
    return world


def warnings(world, name):
    mesh, etcd = collect_all(State(world.host(name)))
    return list(status_warnings.warnings(world.spec(name), mesh, etcd, world.net.clock.now()))


def codes(world, name):
    return [one.code for one in warnings(world, name)]


def test_a_channel_whose_socket_failed_listens_again_after_the_next_pass(world):
    units = world.net.nodes["a"].units
    units.stop(CHANNEL_SOCKET)
    assert codes(world, "a") == ["channel-down"]
    world.sync("a")
    assert codes(world, "a") == []


def test_a_channel_that_refuses_every_request_is_reported_with_its_cause(world):
    world.net.nodes["a"].handler = lambda *_: (503, plain("disk-trouble", "not now"))
    unit = world.net.nodes["a"].units.unit(CHANNEL_UNIT)
    unit.starts = 1
    unit.failure = UnitFailure(result="exit-code", invocation_id=f"{1:032x}", seconds_ago=1.0)
    unit.output = ("the request for /v1/hello failed: /etc/keel/spec.yaml: permission denied", "")
    told = next(one for one in warnings(world, "a") if one.code == "channel-fails")
    assert told.text.endswith('it reports "/etc/keel/spec.yaml: permission denied"')
    assert "`chown root: /etc/keel " in told.remedy


def test_a_signed_refusal_of_the_own_channel_is_a_fault_too(world):
    """The channel reads the invites after it has authenticated the request."""
    world.sync("a")
    host, node = world.host("a"), world.loaded("a")
    host.paths.invites.mkdir(exist_ok=True)
    (host.paths.invites / f"{'0' * 32}.json").write_text("damaged")
    assert own_services.faults(host, node, own_units.inspect_units(host)).keys() == {CHANNEL_UNIT}


def test_a_worker_that_keeps_exiting_is_reported_with_the_first_cause(world):
    unit = world.net.nodes["a"].units.unit(PASSES_UNIT)
    unit.failed, unit.restarts = True, 3
    unit.failure = UnitFailure(result="exit-code", invocation_id="last", seconds_ago=1.0)
    unit.output = ("Failed to set up mount namespacing: /data", "Failed at step NAMESPACE")
    (told,) = warnings(world, "a")
    assert (told.code, told.subject) == ("channel-fails", PASSES_UNIT)
    assert told.text.endswith('it reports "mount namespacing: /data"')


def test_a_spec_that_only_a_login_user_can_read_is_taken_from_the_cache(world, monkeypatch):
    world.sync("a")
    host = world.host("a")
    spec, read = spec_file.read_strict(host), host.files.read

    def read_without_privileges(path, **options):
        if path == host.paths.spec:
            raise DiskTrouble(path, errno.EACCES)
        return read(path, **options)

    monkeypatch.setattr(host.files, "read", read_without_privileges)
    assert spec_file.read_strict(host) == spec
    for text, is_broken in ((b"backup: {keep: 90", True), (read(host.paths.spec), False)):
        with monkeypatch.context() as privileged:
            privileged.setattr(host.files, "read", read)
            host.paths.spec.write_bytes(text)
            spec_file.update_cache(host)
        loaded = spec_file.load(host)
        assert (bool(loaded.unread), loaded.backup.keep > spec.backup.keep) == (is_broken,) * 2
    host.paths.spec_cache.unlink()
    with pytest.raises(DiskTrouble):
        spec_file.read_strict(host)


def test_outdated_units_of_an_installation_with_pip_are_updated_by_apply(world):
    host = world.host("a")
    host.installation.is_outdated = True
    assert [one.name for one in apply.compare(host).differences] == ["units"]
    assert "units" in str(document(world, "a", "mesh status")[1]["advice"])
    assert [step.action for step in apply.apply(host).value.steps] == ["lay-units"]
    assert apply.compare(host).differences == ()


@cases(
    "happen, expected",
    {
        "disabled": (lambda units: units.disable(SYNC_TIMER), "will not start at boot"),
        "stopped": (lambda units: units.stop(TEND_TIMER), "is not running"),
    },
)
def test_an_inactive_unit_is_reported_until_apply_repairs_it(happen, expected, world):
    """This happens after a purge and a new installation, and has no other symptom."""
    happen(world.net.nodes["a"].units)
    (told,) = warnings(world, "a")
    assert (told.code, expected in told.text) == ("unit-idle", True)
    apply.apply(world.host("a"))
    assert codes(world, "a") == []


def test_a_failed_sync_is_reported_until_the_next_sync_succeeds(world):
    """After a bug or on a read-only disk, the timer keeps running and hides the failure."""
    units = world.net.nodes["a"].units
    passes = units.on_start[SYNC_UNIT]
    units.on_start[SYNC_UNIT] = lambda: False
    units.start(SYNC_UNIT)
    assert [one.text for one in warnings(world, "a")] == [f"the unit {SYNC_UNIT} has failed"]
    assert f"`systemctl start {SYNC_UNIT}`" in warnings(world, "a")[0].remedy
    units.on_start[SYNC_UNIT] = passes
    units.start(SYNC_UNIT)
    assert codes(world, "a") == []


def test_a_member_that_accepts_no_connection_is_not_blamed_and_doctor_is_named(world):
    world.net.shut.add("b")
    (told,) = warnings(world, "a")
    assert told.code == "member-suspect"
    assert told.remedy.startswith("packets from b arrive, but no connection to b opens")
    assert "`keel mesh doctor` on this node and on b" in told.remedy


def test_no_firewall_is_blamed_on_a_member_that_was_just_switched_off(world):
    """A packet from b arrived after the last check, but none arrived during the ping."""
    world.net.clock.sleep(20)
    world.net.cut("a", "b")
    (told,) = warnings(world, "a")
    assert told.code == "member-suspect"
    assert "the time of its last packet is unknown" in told.text
    assert told.remedy == "run `keel mesh status` again in 30 seconds"


def take_port(node):
    """Let another program use the channel's TCP port."""

    def taken():
        node.units.unit(CHANNEL_SOCKET).active = False
        raise ProcFailed(["systemctl", "start", CHANNEL_SOCKET], 1, "Job failed.")

    node.units.on_start[CHANNEL_SOCKET] = taken


def test_a_node_can_join_while_the_channels_port_is_in_use(world):
    c = world.node("c", mode="cloud")
    take_port(c)
    world.admit("c")
    assert "channel-down" in codes(world, "c")
    del c.units.on_start[CHANNEL_SOCKET]
    world.sync("c")
    assert codes(world, "c") == []


def test_a_sync_does_its_other_work_while_the_channels_port_is_in_use(world):
    node = world.net.nodes["a"]
    node.units.stop(CHANNEL_SOCKET)
    take_port(node)
    del device(world, "a").peers[device(world, "b").key]
    assert hears(world, "a")
    assert any(text.startswith(f"Failed to start {CHANNEL_SOCKET}: ") for text in node.console.said)
    assert codes(world, "a") == ["channel-down"]


@pytest.mark.parametrize(
    "changed",
    [{"address": None}, {"port": 4444}, {"private": Secret(b"x" * 32)}],
    ids=["no address", "another port", "another key"],
)
def test_a_changed_interface_is_reported_and_repaired(world, changed):
    vars(device(world, "a")).update(changed)
    assert codes(world, "a")[0] == "interface-changed"
    assert hears(world, "a")
    assert codes(world, "a") == []
