"""The operator's services of libpq."""

import pytest

from keel_postgresql.setup import services
from tests.database.fakes.host import FakeHost

OWN = "[old]\nhost=x\n[reports]\nhost=y\npassword=hunter2\n"


@pytest.fixture
def host(tmp_path):
    host = FakeHost(tmp_path)
    host.layout.path(services.OF_SYSTEM).parent.mkdir()
    return host


def run(host, *arguments):
    host.said.clear()
    assert services.main(host, arguments) == 0
    return host.said


def test_a_host_without_services_gets_no_link(host):
    assert run(host) == []
    assert not host.layout.path(services.OF_SYSTEM).is_symlink()


def test_the_user_s_file_takes_the_free_place_of_the_system_s(host):
    host.layout.path(services.OF_USER).write_text(OWN)
    assert run(host, "--dry-run") == ["linked"]
    assert run(host) == ["linked"]
    assert host.layout.path(services.OF_SYSTEM).read_text() == OWN
    assert run(host) == []


def test_a_file_of_the_system_stays_and_the_services_that_it_lacks_are_named(host):
    host.layout.path(services.OF_USER).write_text(OWN)
    host.layout.path(services.OF_SYSTEM).write_text("[old]\nhost=x\n")
    (warning,) = run(host)
    assert ".pg_service.conf: reports. Hint" in warning
    assert host.layout.path(services.OF_SYSTEM).read_text() == "[old]\nhost=x\n"
