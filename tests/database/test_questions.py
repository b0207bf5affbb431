"""What the playbook asks a host before it changes the database."""

import json
from pathlib import Path

import pytest

from keel_postgresql.host import Done, Failure
from keel_postgresql.setup import access_rules, description, parameters, versions
from tests.database.fakes.host import FakeHost

LISTENERS = """\
LISTEN 0 4096 127.0.0.1:5001 0.0.0.0:* users:(("haproxy",pid=11,fd=6))
LISTEN 0 4096   0.0.0.0:5000 0.0.0.0:* users:(("registry",pid=12,fd=3))
LISTEN 0 4096   0.0.0.0:5002 0.0.0.0:* users:(("exited",pid=13,fd=3))
"""
OFFERS = """\
postgresql |     18+293 | file:/tmp/mirror ./ Packages
postgresql-18 |     18.1-1 | file:/tmp/mirror ./ Packages
"""
PROGRAMS = "/usr/lib/postgresql/17/bin"


@pytest.fixture
def host(tmp_path):
    host = FakeHost(tmp_path)
    host.programs["ss"] = lambda call: Done(output=LISTENERS)
    host.programs["ip"] = lambda call: Done(output="[]")
    host.programs["apt-get"] = lambda call: Done(status=100)
    host.programs["apt-cache"] = lambda call: Done(
        output=OFFERS if "madison" in call.argv else "postgresql-16\npostgresql-18\n"
    )
    return host


def put(host, name, text=""):
    path = host.layout.path(name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def ask(host, program, argument):
    assert program.main(host, [argument]) == 0
    return json.loads(host.said[-1])


def test_the_description_leaves_out_the_database_s_own_ports(host):
    put(host, "/proc/11/cgroup", "0::/system.slice/postgresql-port.service\n")
    put(host, "/proc/12/cgroup", "0::/system.slice/docker-registry.service\n")
    put(host, "/sys/fs/cgroup/memory.max", f"{256 * 1024**2}\n")
    put(host, "/port.cfg", "    bind 127.0.0.1:5001\n")
    found = ask(host, description, "/port.cfg")
    assert (found["other_listeners"], found["configured_port"]) == ({"5000": "registry"}, 5001)
    assert (found["memory_mb"], found["disk_mb"], found["has_data"]) == (256, 100_000, False)


@pytest.mark.parametrize(
    ("name", "group"),
    [
        ("own", b"user.slice/user-1000.slice/user@1000.service/app.slice/patroni.service"),
        ("own", b"user.slice/user-1000.slice/user@1000.service/\xff/system.slice/patroni.service"),
        ("own", b"system.slice/docker-1f.scope/system.slice/patroni.service"),
        ('own",pid=11', b"user.slice/user-1000.slice/session-1.scope"),
    ],
)
def test_a_user_s_program_does_not_pass_for_the_database(host, name, group):
    line = f'LISTEN 0 5 0.0.0.0:5000 0.0.0.0:* users:(("{name}",pid=12,fd=3))\n'
    host.programs["ss"] = lambda call: Done(output=line)
    put(host, "/proc/11/cgroup", "0::/system.slice/patroni.service\n")
    put(host, "/proc/12/cgroup")
    host.layout.path("/proc/12/cgroup").write_bytes(b"1:cpu:/\n0::/%b\n" % group)
    assert ask(host, description, "/port.cfg")["other_listeners"] == {"5000": "own"}


@pytest.mark.parametrize(("value", "is_forced"), [("0", False), ("1", False), ("2", True)])
def test_the_description_says_whether_every_handshake_uses_a_cookie(host, value, is_forced):
    put(host, "/proc/sys/net/ipv4/tcp_syncookies", f"{value}\n")
    assert ask(host, description, "/port.cfg")["forces_syn_cookies"] == is_forced


@pytest.mark.parametrize("argument", ["keep", "refresh"])
def test_a_new_host_has_the_versions_that_a_source_still_offers(host, argument):
    assert ask(host, versions, argument) == {"cluster": [], "available": [18], "defaults": [18]}
    assert any("update" in call.argv for call in host.calls) == (argument == "refresh")


def test_a_host_with_its_cluster_s_programs_does_not_ask_apt(host):
    put(host, "/var/lib/postgresql/17/keel/PG_VERSION")
    put(host, f"{PROGRAMS}/postgres")
    assert ask(host, versions, "refresh") == {"cluster": [17], "available": [17], "defaults": []}
    assert host.calls == []


def test_each_preloaded_library_must_be_installed(host):
    put(host, "/usr/lib/postgresql/17/lib/auto_explain.so")
    setting = {"shared_preload_libraries": '"$libdir/auto_explain", absent'}
    with pytest.raises(Failure, match="library absent is not"):
        parameters.require_libraries(host.layout.bin, setting)


def test_rules_that_no_server_has_read_do_not_pass(host):
    host.programs["initdb"] = lambda call: Done()
    host.programs["postgres"] = lambda call: Done(status=1, errors="FATAL:  could not load")
    with pytest.raises(Failure, match="could not load"):
        access_rules.main(host, [PROGRAMS, "off"])
    assert not Path(host.calls[0].argv[-1]).exists()
