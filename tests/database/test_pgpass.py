"""The role's script that writes the superuser's password file."""

import subprocess
from pathlib import Path

SCRIPT = Path(__file__).parents[2] / "ansible/roles/postgresql/files/write-pgpass"
BLOCK = "# BEGIN ANSIBLE MANAGED BLOCK\n{}\n# END ANSIBLE MANAGED BLOCK\n"


def write(path, line):
    return subprocess.check_output(["sh", SCRIPT, path], input=f"{line}\n", text=True)


def test_a_new_file_is_private_and_a_second_run_changes_nothing(tmp_path):
    path = tmp_path / ".pgpass"
    assert write(path, "a.keel:5432:*:postgres:x") == "changed\n"
    assert path.stat().st_mode & 0o777 == 0o600
    assert write(path, "a.keel:5432:*:postgres:x") == ""


def test_the_lines_of_the_previous_release_are_replaced_and_the_operator_s_stay(tmp_path):
    path = tmp_path / ".pgpass"
    path.write_text(f"before\n{BLOCK.format('old')}after\n")
    write(path, "new")
    assert path.read_text() == f"{BLOCK.format('new')}before\nafter\n"
