"""Hosts that share a repository. a is the primary, and has made the first backup."""

import pytest

from tests.database.fakes.backup_host import BackupHost
from tests.database.fakes.host import Clock
from tests.database.fakes.pgbackrest import Repository
from tests.database.fakes.wal_server import Data


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def repository():
    return Repository()


@pytest.fixture
def a(tmp_path, clock, repository):
    primary = BackupHost(tmp_path, "a", clock, repository)
    primary.configure(is_new_database=True)
    primary.start(Data())
    primary.server.commit("first")
    primary.do("begin")
    return primary


@pytest.fixture
def b(tmp_path, clock, repository, a):
    standby = BackupHost(tmp_path, "b", clock, repository)
    standby.follow(a)
    standby.configure(verify_days=0)
    standby.do("summary")
    return standby


@pytest.fixture
def new(tmp_path, clock, repository, a):
    """A host without a database."""
    empty = BackupHost(tmp_path, "c", clock, repository)
    empty.configure()
    return empty
