"""Every name that docs/python.md promises exists, and takes the arguments that the page shows."""

import inspect
import pkgutil
import re
import subprocess
import sys

import pytest

from tests.conventions.docs_kit import DOCS

PAGE = (DOCS / "python.md").read_text()


def promised():
    """Yield each name with its arguments, from the rows of "The promised names"."""
    section = PAGE.split("## The promised names")[1].split("\n## ")[0]
    for owner, cell in re.findall(r"^\| `(keel\.\S+)` \| (.*) \|$", section, flags=re.MULTILINE):
        for name, arguments in re.findall(r"`(\w+)(\([^`]*\))?`", cell):
            yield f"{owner}.{name}", arguments


PROMISED = dict(promised())


@pytest.mark.parametrize("name", PROMISED)
def test_a_promised_name_takes_the_arguments_that_the_page_shows(name):
    found = pkgutil.resolve_name(name)
    if not PROMISED[name]:
        return
    shown = [one for one in PROMISED[name].strip("()").split(", ") if one]
    parameters = list(inspect.signature(found).parameters.values())
    parameters = [one for one in parameters if one.name != "self"]
    by_place = [one for one in shown if not one.endswith("=")]
    assert by_place == [one.name for one in parameters[: len(by_place)]]
    by_name = {one.removesuffix("="): None for one in shown if one.endswith("=")}
    inspect.Signature(parameters).bind(*by_place, **by_name)


def test_the_example_imports_only_promised_names():
    """The scenario `programs` runs the example on a real member."""
    imports = re.findall(r"^from (\S+) import (\w+)$", PAGE, flags=re.MULTILINE)
    assert len(imports) == PAGE.count("import ") > 0
    modules = {name.rpartition(".")[0] for name in PROMISED}
    assert {f"{module}.{name}" for module, name in imports} <= {*modules, *PROMISED}


def test_importing_a_subpackage_of_etcd_loads_neither_the_join_nor_the_tend():
    code = "import sys; from keel.mesh.etcd import backup, signer; print(*sys.modules)"
    run = subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True)
    loaded = set(run.stdout.split())
    assert "keel.mesh.etcd.signer" in loaded
    assert not loaded & {"keel.mesh.lifecycle.joiner", "keel.mesh.reconcile.tend"}
