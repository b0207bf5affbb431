"""The installation of the package, of its launchers, and of other files."""

import json
import os
from pathlib import Path

import pytest

import keel_postgresql
from keel_postgresql.programs import PLAYBOOK_PROGRAMS, PROGRAMS
from keel_postgresql.setup import files, install
from tests.database.fakes.host import FakeHost

SOURCE = Path(keel_postgresql.__file__).parent
UNIT = "etc/systemd/system/postgresql-repair.service"
LIBRARY = "usr/local/lib/keel-postgresql"
OLD = (
    f"{LIBRARY}/pgimport/cli.py",
    f"{LIBRARY}/repair_policy.py",
    f"{LIBRARY}/keel_postgresql/gone/__init__.py",
    f"{LIBRARY}/keel_postgresql/setup/gone.py",
    f"{LIBRARY}-backup/pgbackup/cli.py",
)


def run(root, *, dry_run=False):
    host = FakeHost(root)
    host.input = json.dumps({"files": {f"/{UNIT}": "[Unit]\n"}, "dry_run": dry_run})
    assert install.main(host, []) == 0
    return host.said


def put(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("old")


def modules(directory):
    return {path.relative_to(directory) for path in directory.rglob("*.py")}


def test_every_program_has_its_module():
    for module in (PROGRAMS | PLAYBOOK_PROGRAMS).values():
        assert (SOURCE / f"{module.replace('.', '/')}.py").exists()


def test_postgres_can_read_all_modules_and_their_bytecode_despite_root_s_umask(tmp_path):
    umask = os.umask(0o077)
    try:
        run(tmp_path)
    finally:
        os.umask(umask)
    package = tmp_path / LIBRARY / "keel_postgresql"
    assert modules(package) == modules(SOURCE)
    assert len(list(package.rglob("*.pyc"))) == len(modules(SOURCE))
    for path in package.rglob("*"):
        assert path.stat().st_mode & 0o777 == (0o755 if path.is_dir() else 0o644)
    for launcher in ("usr/local/sbin/keel-postgresql-import", f"{LIBRARY}/repair.py"):
        assert (tmp_path / launcher).stat().st_mode & 0o777 == 0o755
    assert run(tmp_path) == []


def test_only_the_modules_of_earlier_releases_are_removed(tmp_path):
    kept = f"{LIBRARY}-backup/pgbackrest-push"
    put(tmp_path, *OLD, kept)
    run(tmp_path)
    assert [name for name in (*OLD, kept) if (tmp_path / name).exists()] == [kept]


def test_a_dry_run_names_the_changes_and_makes_none(tmp_path):
    put(FakeHost(tmp_path).layout.root, *OLD)
    before = set(tmp_path.rglob("*"))
    planned = run(tmp_path, dry_run=True)
    assert set(tmp_path.rglob("*")) == before
    assert planned == run(tmp_path)


def test_the_package_precedes_the_launchers_and_the_launchers_precede_the_units(tmp_path):
    written = run(tmp_path)
    assert all("/keel_postgresql/" in path for path in written[: -len(PROGRAMS) - 1])
    assert written[-1].endswith(UNIT)


def test_the_old_programs_stay_whole_if_a_file_cannot_be_written(tmp_path):
    put(tmp_path, *OLD, f"{LIBRARY}/repair.py", "etc/systemd")
    with pytest.raises(FileExistsError):
        run(tmp_path)
    assert {(tmp_path / name).read_text() for name in (*OLD, f"{LIBRARY}/repair.py")} == {"old"}


def test_no_other_user_can_read_the_passwords(tmp_path):
    host = FakeHost(tmp_path)
    files.write(host, {"/etc/patroni/config.yml": "password: secret"}, dry_run=False)
    assert host.layout.config.stat().st_mode & 0o777 == 0o640
