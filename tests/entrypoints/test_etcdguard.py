"""The process of etcd's start guard."""

import pytest

from keel.entrypoints import etcdguard
from keel.errors import Refused
from keel.mesh.etcd.local import start_permit
from keel.paths import Paths
from keel.system.clock import SystemClock
from keel.system.files import DurableFiles


def test_a_permit_is_valid_only_with_keels_settings_in_the_environment(tmp_path, monkeypatch):
    """The process that issued the permit did not see the unit's environment."""
    paths, files = Paths(tmp_path), DurableFiles()
    files.make_dir(paths.etcd_config)
    files.write(paths.etcd_config / "etcd.env", b"ETCD_NAME=c\nETCD_PEER_CLIENT_CERT_AUTH=true\n")

    def started():
        boot, now = start_permit.this_boot(files, paths), SystemClock().monotonic()
        start_permit.issue(files, paths, boot=boot, now=now, loads=b"{}")
        return etcdguard.run(paths)

    monkeypatch.setenv("ETCD_NAME", "c")
    with pytest.raises(Refused):
        started()
    monkeypatch.setenv("ETCD_PEER_CLIENT_CERT_AUTH", "true")
    assert started() == 0
