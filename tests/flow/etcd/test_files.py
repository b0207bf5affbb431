"""The tests of tests/etcd/files_kit.py on the fake etcd."""

import shutil

import pytest

from keel.mesh.etcd.backup import salvage
from keel.values.types import LOCALHOST
from tests.etcd.files_kit import Etcds, SharedTests
from tests.fakes.etcd import UNIT
from tests.flow.growing import three_voters


class FakeEtcds(Etcds):
    def __init__(self, world):
        self._world = world
        world.etcd.lead("a")

    def host(self, name):
        return self._world.host(name)

    def client(self, name):
        return self.host(name).etcd_at(LOCALHOST)

    def eventually(self, act):
        self._world.net.clock.sleep(10)
        self._world.etcd.settle()
        self._world.etcd.write_logs()
        act()

    def add_learner(self):
        world = self._world
        world.join("d", world.invite("a"))
        for name in "ad":
            world.tend(name)
        self.eventually(self.client("d").status)
        return self.client("d").status().member_id

    def copy_from_leader(self, write):
        write()
        self._world.etcd.send_database("d")

    def save_snapshot(self):
        file = self._world.scratch() / "snapshot"
        self.host("a").proc.run(("etcdctl", "snapshot", "save", str(file)))
        return file

    def restore_alone(self):
        file, host = self.save_snapshot(), self.host("a")
        for name in list(self._world.etcd.processes):
            self.host(name).units.stop(UNIT)
        salvage.make_data(host, file, self._world.loaded("a").address, "another-token")
        shutil.rmtree(host.paths.etcd_data)
        host.paths.etcd_next_data.rename(host.paths.etcd_data)

    def start_alone(self):
        del self._world.etcd.guards["a"]  # keel has no record of this reset.
        self.host("a").units.start(UNIT)


class TestOnTheFake(SharedTests):
    @pytest.fixture
    def etcds(self, tmp_path):
        return FakeEtcds(three_voters(tmp_path))
