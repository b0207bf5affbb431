"""Neither a port nor a process's name is believed, because any local user can choose both."""

import socket
import subprocess
import sys
from ipaddress import ip_address

import pytest

from keel.system import sockets
from keel.system.clock import SystemClock
from keel.system.machine import LinuxMachine
from keel.system.processes import Programs
from tests.fakes.machine import FakeProc

NAMED = """
import sys
with open("/proc/self/comm", "w") as name:
    name.write(sys.argv[1])
print(flush=True)
sys.stdin.read()
"""
LOOPBACK = "00000000000000000000000001000000"


@pytest.mark.parametrize("name", ['x\n(("sshd', '",pid=1,fd=1 ', "\x1b[2J uid:0", 'a)\n(("sshd'])
def test_a_process_name_stays_inside_its_field(name):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        argv, pipes = [sys.executable, "-c", NAMED, name], subprocess.PIPE
        child = subprocess.Popen(argv, stdin=pipes, stdout=pipes, pass_fds=[listener.fileno()])
    with child:
        child.stdout.readline()
        (line,) = sockets.listing(Programs(), "-l", f"sport = :{port}").splitlines()
    _, shown, rest = line.split('"')
    assert shown.isprintable()
    assert ":" not in shown
    assert rest.startswith(f",pid={child.pid},")


def test_the_kernel_names_the_owner_of_a_port():
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as listener:
        port = listener.getsockname()[1]
        sockets.require_listener(port, "etcd")
    with pytest.raises(ConnectionRefusedError):
        sockets.require_listener(port, "etcd")


def test_another_users_port_is_refused(tmp_path):
    table = tmp_path / "tcp6"
    table.write_text(f"0: {LOOPBACK}:094D {'0' * 32}:0000 0A 0:0 00:0 0 65534 0 1\n")
    sockets.require_listener(2381, "nobody", table=table)
    with pytest.raises(ConnectionRefusedError, match="does not belong to the user etcd"):
        sockets.require_listener(2381, "etcd", table=table)


def test_a_users_process_is_no_ssh_session():
    proc = FakeProc()
    proc.answers["ss",] = (
        b'0 0 192.0.2.1:22 192.0.2.2:5 users:(("sshd",pid=5,fd=4)) ino:1 sk:1\n'
        b'0 0 192.0.2.1:44 192.0.2.3:5 users:(("sshd",pid=6,fd=4)) uid:1000 ino:2 sk:2\n'
        b'0 0 192.0.2.1:44 192.0.2.4:5 users:(("x\n(("sshd",pid=7,fd=4)) uid:1000 ino:3 sk:3\n'
    )
    assert LinuxMachine(proc, SystemClock()).ssh_sessions() == (ip_address("192.0.2.2"),)
