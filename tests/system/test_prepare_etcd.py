"""keel deletes the data of Debian's etcd only if that etcd itself has said that it is empty.

The script runs with its paths and its port moved, and this process has the port.
"""

import os
import socket
import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / "systemd/prepare-etcd"
EMPTY_ETCD = """#!/bin/sh
printf '"%s" : %s\\n' ClusterID 1 PeerURL '"http://localhost:2380"' Revision 1 Count 0
"""


@pytest.fixture
def database(tmp_path):
    path = tmp_path / "var/lib/etcd/default/member/snap/db"
    path.parent.mkdir(parents=True)
    with path.open("w") as file:
        yield file


def check(root, etcd_pid):
    (root / "cgroup.procs").write_text(f"{etcd_pid}\n")
    (root / "etcdctl").write_text(EMPTY_ETCD)
    (root / "etcdctl").chmod(0o755)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        moved = {
            "/var/lib/": f"{root}/var/lib/",
            "/etc/etcd": f"{root}/etc/etcd",
            "/sys/fs/cgroup/system.slice/etcd.service": str(root),
            "PATH=/usr/bin:/bin": f"PATH={root}",
            f":{2379:04X}": f":{listener.getsockname()[1]:04X}",
        }
        script = SCRIPT.read_text()
        for old, new in moved.items():
            script = script.replace(old, new)
        argv = ["sh", "-c", script, "prepare-etcd", "--check"]
        return subprocess.run(argv, capture_output=True, text=True, check=True)


@pytest.mark.usefixtures("database")
def test_an_etcd_that_has_the_port_is_believed(tmp_path):
    assert check(tmp_path, os.getpid()).stdout == "empty\n"


def test_another_program_on_the_port_is_not_believed(tmp_path, database):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=database) as etcd:
        done = check(tmp_path, etcd.pid)
    assert done.stdout == ""
    assert "etcd does not listen at" in done.stderr
