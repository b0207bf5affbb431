"""The files under /etc/etcd/keel hold keys: who may read them, and what a kill leaves."""

from functools import partial

from keel.system.etcd import EtcdUnit
from keel.values.types import Secret
from tests.fakes.effects import crash_points
from tests.fakes.net import FakeNet

FILES = {"member.pem": Secret(b"chain and key"), "etcd.env": Secret(b"ETCD_NAME=a\n")}


def unit_of(node):
    return EtcdUnit(node.paths, files=node.files, units=node.units, proc=node.proc)


def test_only_etcd_may_read_the_files(tmp_path):
    node = FakeNet(tmp_path).node("a")
    unit_of(node).lay(FILES)
    directory = node.paths.etcd_config
    assert directory.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in directory.iterdir()} == {0o600}
    assert set(node.disk.owners.values()) == {"etcd"}


def test_a_kill_leaves_only_whole_files_and_the_next_run_installs_the_rest(tmp_path):
    clean = FakeNet(tmp_path / "clean").node("a")
    unit_of(clean).lay(FILES)
    points = list(crash_points(clean.effects))
    assert len(points) > 5
    for point in points:
        node = FakeNet(tmp_path / str(point.number)).node("a")
        node.effects.crash_at = point.number
        assert node.dies(partial(unit_of(node).lay, FILES))
        node.new_life()
        for name, content in FILES.items():
            assert unit_of(node).laid(name) in (None, content)
        unit_of(node).lay(FILES)
        names = node.files.names(node.paths.etcd_config)
        assert {name: unit_of(node).laid(name) for name in names} == FILES
