"""etcd's unit and files on a machine, also after a kill."""

from functools import partial
from ipaddress import IPv6Address

import pytest

from keel.places.unit_names import ETCD_UNIT
from keel.ports import UnitRuns
from keel.ports.local_etcd import DataState, StrayMember
from keel.results.errors import Refused
from keel.system.etcd import EtcdUnit
from keel.values.types import LOCALHOST, Secret
from tests.fakes.effects import crash_points
from tests.fakes.net import FakeNet
from tests.raises import raises

FILES = {"member.pem": Secret(b"chain and key"), "etcd.env": Secret(b"ETCD_NAME=a\n")}


@pytest.fixture
def node(tmp_path):
    return FakeNet(tmp_path).node("a")


def unit_of(node):
    return EtcdUnit(node.paths, files=node.files, units=node.units, proc=node.proc)


def laid(node):
    names = node.files.names(node.paths.etcd_config)
    return {name: (node.paths.etcd_config / name).read_bytes() for name in names}


def test_etcd_is_available_with_the_overlay_package_or_with_etcd_beside_a_pip_installation(node):
    unit, etcd = unit_of(node), node.paths.etcd_program
    etcd.parent.mkdir(parents=True, exist_ok=True)
    etcd.touch()
    assert not unit.installed(), "keel's own package is there, and the overlay's is not"
    node.paths.packaged.unlink()
    assert unit.installed()
    etcd.unlink()
    assert not unit.installed()
    node.paths.capability_marker.parent.mkdir(parents=True)
    node.paths.capability_marker.touch()
    assert unit.installed()


def test_exactly_the_given_files_are_installed_and_only_changes_are_reported(node):
    unit = unit_of(node)
    assert unit.lay(FILES) == ("etcd.env", "member.pem")
    assert unit.lay(FILES) == ()
    assert unit.lay({"member.pem": Secret(b"renewed")}) == ("etcd.env", "member.pem")
    assert laid(node) == {"member.pem": b"renewed"}
    assert unit.laid("member.pem") == Secret(b"renewed")
    assert unit.laid("etcd.env") is None


def test_the_drop_in_is_written_once_and_systemd_is_reloaded(node):
    unit = unit_of(node)
    assert unit.write_drop_in(b"[Service]\n")
    assert not unit.write_drop_in(b"[Service]\n")
    assert node.units.reloads == 1
    assert node.paths.etcd_drop_in.stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("runtime", ["", "--runtime "], ids=["for good", "until the next boot"])
def test_a_start_unmasks_and_enables_what_is_not_enabled(node, runtime):
    unit = node.units.unit("etcd.service")
    unit.masked, unit.until_boot = True, bool(runtime)
    unit_of(node).start()
    assert not unit.masked
    assert node.effects.done == [
        f"run systemctl unmask --quiet --no-reload {runtime}-- etcd.service",
        "enable etcd.service",
        "daemon-reload",
        "start etcd.service",
    ]


@pytest.mark.parametrize("stale", [False, True], ids=["loaded", "stale"])
def test_a_start_reloads_systemd_only_when_unit_files_changed(node, stale):
    unit = node.units.unit("etcd.service")
    unit.enabled, unit.stale = True, stale
    unit_of(node).start()
    reloads = ["daemon-reload"] if stale else []
    assert node.effects.done == [*reloads, "start etcd.service"]


def test_a_changed_unit_is_refused_after_the_reload(node):
    changed = node.units.unit(ETCD_UNIT)
    changed.enabled = changed.stale = True
    changed.runs = UnitRuns(start="{ path=/opt/etcd ; argv[]=/opt/etcd ; }")
    with raises(Refused, "etcd-unit-changed"):
        unit_of(node).start()
    assert changed.starts == 0


def test_a_stop_masks_so_that_no_boot_and_no_upgrade_starts_it(node):
    unit_of(node).stop()
    assert node.effects.done == [
        "stop etcd.service",
        "disable etcd.service",
        "run systemctl mask --quiet -- etcd.service",
    ]


def test_data_counts_as_present_only_with_a_write_ahead_log(node):
    unit = unit_of(node)
    assert unit.data_state() is DataState.ABSENT
    node.paths.etcd_data.mkdir(parents=True)
    assert unit.data_state() is DataState.EMPTY
    (node.paths.etcd_data / "member/snap").mkdir(parents=True)
    (node.paths.etcd_data / "member/snap/db").touch()
    assert unit.data_state() is DataState.NO_LOG
    node.paths.etcd_log.mkdir()
    (node.paths.etcd_log / "0.tmp").touch()  # preallocated and unused
    assert unit.data_state() is DataState.NO_LOG
    (node.paths.etcd_log / f"{0:016x}-{0:016x}.wal").touch()
    assert unit.data_state() is DataState.PRESENT


def with_data(node):
    (node.paths.etcd_data / "member").mkdir(parents=True)
    node.paths.etcd_marker.write_bytes(b"{}")
    return unit_of(node)


def test_data_is_moved_aside_with_its_marker_and_kept(node):
    unit = with_data(node)
    aside = unit.set_data_aside("1")
    assert aside == node.paths.etcd_data.with_name("data.1")
    assert aside is not None
    assert (aside / "member").is_dir()
    assert node.paths.etcd_marker.with_name("marker.json.1").exists()
    assert not node.paths.etcd_marker.exists()
    assert unit.set_data_aside("2") is None


def test_a_kill_while_moving_never_leaves_data_without_its_marker(tmp_path):
    clean = FakeNet(tmp_path / "clean").node("a")
    with_data(clean).set_data_aside("1")
    points = list(crash_points(clean.effects))
    assert points
    for point in points:
        node = FakeNet(tmp_path / str(point.number)).node("a")
        unit = with_data(node)
        node.effects.crash_at = point.number
        assert node.dies(partial(unit.set_data_aside, "1"))
        node.new_life()
        assert node.paths.etcd_marker.exists() or not node.paths.etcd_data.exists()


def stray(node, *, marked):
    (node.paths.stray_data / "member").mkdir(parents=True)
    node.paths.stray_marker.parent.mkdir(parents=True)
    if marked:
        node.paths.stray_marker.write_bytes(b"{}")
    return unit_of(node)


def test_a_marked_stray_member_is_removed(node):
    unit = stray(node, marked=True)
    assert unit.stray() is StrayMember.MARKED
    unit.remove_stray()
    assert unit.stray() is StrayMember.NONE
    assert "stop etcd.service" in node.effects.done
    assert not node.paths.stray_marker.exists()


def test_an_unmarked_stray_member_is_refused_with_its_path(node):
    unit = stray(node, marked=False)
    assert unit.stray() is StrayMember.FOREIGN
    with pytest.raises(Refused, match=r"etcd-stray-foreign|default") as caught:
        unit.remove_stray()
    assert caught.value.rule == "etcd-stray-foreign"
    assert "var/lib/etcd/default" in caught.value.summary()
    assert (node.paths.stray_data / "member").is_dir()
    assert node.effects.done == []


def test_a_marker_without_data_is_no_stray(node):
    node.paths.stray_marker.parent.mkdir(parents=True)
    node.paths.stray_marker.write_bytes(b"{}")
    assert unit_of(node).stray() is StrayMember.NONE


def test_an_address_is_usable_when_a_socket_can_bind_to_it(node):
    unit = unit_of(node)
    assert unit.address_usable(LOCALHOST)
    assert not unit.address_usable(IPv6Address("fd0a:1b2c:3d4e::dead:1"))
