"""The adapter, with real processes."""

import os

from keel_postgresql.system import System


def test_no_variable_overrides_the_settings_of_a_database(monkeypatch, tmp_path):
    """With PGTZ, an import would fill a materialized view in another time zone."""
    if not hasattr(os, "memfd_create"):  # The programs run on Debian's Python, which has it.
        flags = os.O_TMPFILE | os.O_RDWR
        monkeypatch.setattr(os, "memfd_create", lambda _: os.open(tmp_path, flags), raising=False)
    monkeypatch.setenv("PGOPTIONS", "-c work_mem=1MB")
    variables = System().run("env", as_root=True).output.split()
    assert "LC_ALL=C.UTF-8" in variables
    assert [one for one in variables if one.startswith("PG")] == []
