"""Reading a database that a running etcd changes meanwhile."""

from contextlib import contextmanager
from types import SimpleNamespace

from keel.ports.local_etcd import DataIdentity
from keel.system import etcd_progress
from keel.system.files import DurableFiles
from tests.fakes import boltdb

IDENTITY = DataIdentity(cluster_id=1, member_id=2, is_unused=False)


class Busy(DurableFiles):
    """The file has the next of these contents at each access."""

    def __init__(self, contents):
        super().__init__()
        self._contents = iter(contents)

    @contextmanager
    def reading(self, path):
        def fileno():
            if content := next(self._contents, None):
                path.write_bytes(content)
            return file.fileno()

        with super().reading(path) as file:
            yield SimpleNamespace(fileno=fileno)


def test_pages_that_etcd_has_reused_are_not_believed(tmp_path):
    old = boltdb.database({}, {}, {}, applied=5, term=2)
    reused = boltdb.with_applied(old, 0xDEADBEEF)
    new = boltdb.database({}, {}, {}, bytes(boltdb.PAGE), applied=9, term=3)
    file = tmp_path / "db"
    file.write_bytes(old)
    found = etcd_progress.read(Busy([old, reused, new]), IDENTITY, [], file)
    assert (found.applied, found.term) == (9, 3)
