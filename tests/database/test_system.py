"""The adapter, with real processes."""

import os

import pytest

from keel_postgresql.system import System


@pytest.mark.skipif(not hasattr(os, "memfd_create"), reason="the programs need Debian's Python")
def test_no_variable_overrides_the_settings_of_a_database(monkeypatch):
    """With PGTZ, an import would fill a materialized view in another time zone."""
    monkeypatch.setenv("PGOPTIONS", "-c work_mem=1MB")
    variables = System().run("env", as_root=True).output.split()
    assert "LC_ALL=C.UTF-8" in variables
    assert [one for one in variables if one.startswith("PG")] == []
