"""The superuser's password file."""

from keel_postgresql.setup import pgpass
from tests.database.fakes.host import FakeHost

BLOCK = "# BEGIN ANSIBLE MANAGED BLOCK\n{}\n# END ANSIBLE MANAGED BLOCK\n"


def write(root, line):
    host = FakeHost(root)
    host.input = line
    assert pgpass.main(host, []) == 0
    assert not host.is_root()
    return host.said


def test_a_new_file_is_private_and_a_second_run_changes_nothing(tmp_path):
    assert write(tmp_path, "a.keel:5432:*:postgres:x") == ["changed"]
    assert (tmp_path / "var/lib/postgresql/.pgpass").stat().st_mode & 0o777 == 0o600
    assert write(tmp_path, "a.keel:5432:*:postgres:x") == []


def test_the_lines_of_the_previous_release_are_replaced_and_the_operator_s_stay(tmp_path):
    path = FakeHost(tmp_path).layout.home / ".pgpass"
    path.write_text(f"before\n{BLOCK.format('old')}after\n")
    write(tmp_path, "new")
    assert path.read_text() == f"{BLOCK.format('new')}before\nafter\n"
