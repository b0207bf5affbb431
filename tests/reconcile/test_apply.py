import errno

import pytest

from keel.cli import spec as cli_spec
from keel.entrypoints.command import plan_command
from keel.mesh.lifecycle import create
from keel.mesh.node import spec_file, store
from keel.mesh.reconcile import apply, spec_plan
from keel.mesh.reconcile.diff import Action
from keel.mesh.wireguard import tunnel
from keel.places.unit_names import ENABLED_UNITS
from keel.results.errors import DiskTrouble, KeelError, Refused, SpecError
from keel.spec.model import Overlay, Spec
from keel.values.record_types import replace
from tests.fakes.effects import crash_points
from tests.fakes.net import FakeNet
from tests.flow.world import World
from tests.raises import raises


def write_spec(node, text):
    node.paths.spec.parent.mkdir(parents=True, exist_ok=True)
    node.paths.spec.write_text(text)


def make_member(root):
    """Return a mesh of one node whose spec has changed and whose sync timer is stopped."""
    node = FakeNet(root).node("a")
    create.create(node.host, spec_file.load(node.host))
    node.units.disable("keel-mesh-sync.timer")
    node.units.stop("keel-mesh-sync.timer")
    node.paths.channel_drop_in.unlink()
    write_spec(node, "network: {wireguard: {port: 51999, mtu: 1300}}\n")
    node.new_life()
    return node


def test_a_node_in_no_mesh_is_left_alone(tmp_path):
    node = FakeNet(tmp_path).node("a")
    assert apply.compare(node.host).differences == ()
    assert not plan_command(node.host, apply.apply)
    assert apply.apply(node.host).changed == ()


def test_a_socket_that_was_started_with_another_address_is_restarted(tmp_path):
    node = make_member(tmp_path)
    node.paths.channel_drop_in.write_bytes(b"[Socket]\nListenStream=[fd00::1]:4780\n")
    socket = node.units.unit("keel-channel.socket")
    starts = socket.starts
    apply.apply(node.host)
    apply.apply(node.host)
    assert (socket.active, socket.starts) == (True, starts + 1)


def test_apply_removes_the_differences_and_lists_its_changes(tmp_path):
    node = make_member(tmp_path)
    done = apply.apply(node.host)
    assert done.changed == (
        "change the WireGuard MTU from 1280 to 1300",
        "change the WireGuard port from 51820 to 51999",
        f"set the channel's address to [{store.require(node.host).address}]:4780",
        "enable and start keel-mesh-sync.timer",
    )
    assert apply.compare(node.host).differences == ()
    assert all(node.units.unit(name).active for name in ENABLED_UNITS)
    device = node.wireguard.show("keel0")
    assert (device.port, device.mtu) == (51999, 1300)
    node.new_life()
    assert apply.apply(node.host).changed == ()
    assert not [text for text in node.effects.done if not text.startswith("lock")]


def test_a_dry_run_shows_the_steps_and_has_no_effect(tmp_path):
    node = make_member(tmp_path)
    assert plan_command(node.host, apply.apply).steps
    assert not node.effects.done


def test_apply_killed_at_any_point_completes_when_run_again(tmp_path):
    clean = make_member(tmp_path / "clean")
    apply.apply(clean.host)
    points = list(crash_points(clean.effects))
    for point in points:
        node = make_member(tmp_path / str(point.number))
        node.effects.crash_at = point.number
        assert node.dies(lambda host=node.host: apply.apply(host))  # type: ignore[misc]
        assert node.effects.crashed_before == point.text
        node.new_life()
        apply.apply(node.host)
        assert apply.compare(node.host).differences == ()
    assert len(points) > 5


def test_tcp_is_bound_and_unbound_as_the_spec_says(tmp_path):
    node = FakeNet(tmp_path).node("a")
    node.overlay_etcd_installed = True
    write_spec(node, "installation: {mode: cloud_advanced}\nnetwork: {tcp_bound: host}\n")
    create.create(node.host, spec_file.load(node.host))
    assert apply.compare(node.host).differences == ()
    assert node.machine.tcp_bound_now() != "off"
    write_spec(node, "installation: {mode: cloud_advanced}\nnetwork: {tcp_bound: off}\n")
    assert [item.name for item in apply.compare(node.host).differences] == ["tcp_bound"]
    apply.apply(node.host)
    assert node.machine.tcp_bound_now() == "off"


def test_enabling_etcd_keeps_the_comments_in_the_spec(tmp_path):
    node = FakeNet(tmp_path).node("a")
    write_spec(node, "# mine\noverlays: {etcd: disabled}   # not yet\n")
    spec_file.set_etcd(node.host, Overlay.ENABLED)
    assert node.paths.spec.read_text() == "# mine\noverlays: {etcd: enabled}   # not yet\n"
    node.new_life()
    assert not spec_file.set_etcd(node.host, Overlay.ENABLED)
    assert not node.effects.done


def test_enabling_etcd_creates_a_missing_spec(tmp_path):
    node = FakeNet(tmp_path).node("a")
    spec_file.set_etcd(node.host, Overlay.ENABLED)
    assert spec_file.load(node.host).etcd_enabled
    assert node.paths.spec.stat().st_mode & 0o777 == 0o640


def test_a_named_spec_file_must_exist(tmp_path):
    node = FakeNet(tmp_path).node("a")
    with pytest.raises(SpecError, match="no such file"):
        spec_file.read_strict(node.host, tmp_path / "nowhere.yaml", needed=True)


def test_a_change_of_the_interface_name_is_refused_and_changes_nothing(tmp_path):
    node = FakeNet(tmp_path).node("a")
    create.create(node.host, spec_file.load(node.host))
    write_spec(node, "network: {wireguard: {interface: keel7, mtu: 1300}}\n")
    node.new_life()
    with raises(Refused, "interface-fixed"):
        apply.apply(node.host)
    assert not [text for text in node.effects.done if not text.startswith("lock")]
    tunnel.bring_up(node.host, spec_file.load(node.host), store.require(node.host), ())
    assert list(node.wireguard.devices) == ["keel0"]
    assert [one.name for one in apply.compare(node.host).differences] == ["wireguard.mtu"]


def test_a_changed_setting_that_is_fixed_for_a_member_is_reported(tmp_path):
    node = FakeNet(tmp_path).node("a")
    write_spec(node, "node: {name: a}\n")
    create.create(node.host, spec_file.load(node.host))
    assert apply.compare(node.host).settings == ()
    write_spec(node, "node: {name: z}\nnetwork: {wireguard: {interface: keel7}}\n")
    found = apply.compare(node.host).settings
    assert [(one.name, one.in_force, one.stated) for one in found if one.obstacle] == [
        ("node.name", "a", "z"),
        ("network.wireguard.interface", "keel0", "keel7"),
    ]


@pytest.mark.parametrize(
    ("members", "names"), [("abc", ["installation.mode", "overlays.etcd"]), ("a", [])]
)
def test_disabling_etcd_on_a_cluster_member_is_reported_as_a_fixed_setting(
    tmp_path, members, names
):
    world = World(tmp_path)
    world.mesh(members)
    table = spec_plan.make(world.host("a"), Spec()).settings
    assert [setting.name for setting in table if setting.obstacle] == names


@pytest.mark.parametrize(("root", "code"), [(False, "not-root"), (True, "disk-trouble")])
def test_an_unreadable_spec_is_reported_according_to_the_user(tmp_path, root, code):
    node = FakeNet(tmp_path).node("a")
    node.machine.root = root

    class Closed:
        def read(self, path, **_):
            raise DiskTrouble(path, errno.EACCES)

    host = replace(node.host, files=Closed())  # type: ignore[arg-type]
    with pytest.raises(KeelError) as caught:
        cli_spec.check.run(host, file=None)
    assert caught.value.code == code


@pytest.mark.parametrize("what", ["a directory", "far too large"])
def test_a_spec_that_is_not_a_usable_file_is_a_spec_error_and_not_damaged_state(tmp_path, what):
    """The hint for damaged state would advise the operator to leave the mesh."""
    node = FakeNet(tmp_path).node("a")
    if what == "a directory":
        node.paths.spec.mkdir(parents=True)
    else:
        write_spec(node, "#" * (2 * 1024 * 1024))
    with pytest.raises(SpecError) as caught:
        spec_file.load(node.host)
    assert str(node.paths.spec) in caught.value.summary()


CHANNELS = "monitor: {channels: [{type: mail, to: a@b.example}]}\n"


def test_a_change_of_the_channels_alone_is_a_change(tmp_path):
    node = make_member(tmp_path)
    apply.apply(node.host)
    write_spec(node, node.paths.spec.read_text() + CHANNELS)
    (found,) = apply.compare(node.host).differences
    assert (found.name, found.wanted) == ("monitor.channels", "1 as in the spec")
    assert [step.action for step in plan_command(node.host, apply.apply).steps] == [
        Action.KEEP_CHANNELS
    ]
    (said,) = apply.apply(node.host).changed
    assert said == "keep the alert channels as a fallback, in case the spec becomes unreadable"
    assert b"a@b.example" in node.paths.spec_cache.read_bytes()
    assert "a@b.example" not in said
    assert apply.compare(node.host).differences == ()
    assert apply.apply(node.host).changed == ()


@pytest.mark.parametrize("root", [True, False])
def test_any_user_who_can_read_the_spec_can_show_it(tmp_path, root):
    node = make_member(tmp_path)
    node.machine.root = root
    assert "51999" in cli_spec.show.run(node.host).text


def test_only_root_gets_the_spec_checked_against_the_nodes_state(tmp_path):
    """Other users cannot read the state, so they see the spec as it is."""
    world = World(tmp_path)
    world.mesh("a")
    node = world.net.nodes["a"]
    node.paths.spec.write_text("")
    with pytest.raises(SpecError):
        cli_spec.show.run(node.host)
    node.machine.root = False
    assert "mode: cloud" in cli_spec.show.run(node.host).text
