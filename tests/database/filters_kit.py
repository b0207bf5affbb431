"""Loads the collection's filters for the database, which need no Ansible."""

import runpy

from tests.conventions.docs_kit import REPOSITORY


def filters(name):
    plugin = runpy.run_path(str(REPOSITORY / f"ansible/plugins/filter/{name}.py"))
    return plugin["FilterModule"]().filters()
