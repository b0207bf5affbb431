"""The project's rules for its source that no linter checks."""

import ast
import re
import shutil
import subprocess
import sys
import tomllib
from fnmatch import fnmatch
from pathlib import Path

import pytest

import keel
from tests.cli.manual_kit import VERBS
from tests.conventions.docs_kit import modules

REPOSITORY = Path(keel.__file__).parent.parent
PYPROJECT = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())
MODULES = sorted((REPOSITORY / "keel").rglob("*.py"))

GROUND = {
    "keel",
    "keel.__main__",
    "keel.mesh",
    "keel.mesh.etcd",
    "keel.mesh.monitoring",
    "keel.spec",
    "keel.cli",
    "keel.system",
}
"""The entry point and the packages that are in no layer. Subpackages are in their parent's
layer."""


def name_of(path):
    parts = path.relative_to(REPOSITORY).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def layered():
    contract = PYPROJECT["tool"]["importlinter"]["contracts"][0]
    return {name.strip(" ()\n") for layer in contract["layers"] for name in re.split("[:|]", layer)}


def test_every_module_is_in_one_layer():
    names = {name_of(path) for path in MODULES} - GROUND
    packages = tuple(f"{name}." for name in layered())
    outside = sorted(n for n in names if n not in layered() and not n.startswith(packages))
    assert not outside, f"add to the layers in pyproject.toml: {', '.join(outside)}"


def test_the_declared_dependencies_are_the_imported_packages():
    """The Debian package takes its dependencies from pyproject.toml."""
    imported = set()
    for path in MODULES:
        for node in ast.walk(modules()[path]):
            match node:
                case ast.Import(names=names):
                    imported |= {one.name.partition(".")[0] for one in names}
                case ast.ImportFrom(module=str(name)):
                    imported.add(name.partition(".")[0])
    imported.remove("apprise")  # The package only suggests it.
    called = {"nacl": "pynacl", "ruamel": "ruamel.yaml"}
    needed = {called.get(name, name) for name in imported - sys.stdlib_module_names - {"keel"}}
    assert needed == {one.partition(">")[0] for one in PYPROJECT["project"]["dependencies"]}


@pytest.fixture
def copy(tmp_path):
    shutil.copytree(
        REPOSITORY / "keel", tmp_path / "keel", ignore=shutil.ignore_patterns("__pycache__")
    )
    return tmp_path


def plant(root, module, line):
    path = root / f"{module.replace('.', '/')}.py"
    path.write_text(f"{path.read_text()}\n{line}\n")


def test_every_module_that_calls_itself_pure_is_in_a_contract_of_purity():
    contracts = PYPROJECT["tool"]["importlinter"]["contracts"]
    patterns = [name for contract in contracts for name in contract.get("source_modules", ())]
    claimed = [path for path in MODULES if re.search(r"\bPure\.", path.read_text())]
    names = (name_of(path) for path in claimed if path.name != "__init__.py")
    assert [name for name in names if not any(fnmatch(name, one) for one in patterns)] == []


IMPORT_ORDER = """
import graphlib, grimp
graph = grimp.build_graph("keel", cache_dir=None)
imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
graphlib.TopologicalSorter(imports).prepare()
"""


@pytest.mark.tools
def test_there_is_no_import_cycle_and_a_planted_one_is_found(copy):
    """The layers say nothing about imports within one package."""

    def sort():
        argv = [sys.executable, "-c", IMPORT_ORDER]
        return subprocess.run(argv, cwd=copy, capture_output=True, text=True).stderr

    assert sort() == ""
    plant(copy, "keel.ports.clock", "def later():\n    import keel.ports.host")
    assert "CycleError" in sort()


@pytest.mark.parametrize("path", MODULES, ids=name_of)
def test_a_module_has_a_docstring_and_no_todo_or_coverage_exemption(path):
    text = path.read_text()
    assert "pragma: no " + "cover" not in text
    assert not re.search(r"\b(TODO|FIXME|XXX)\b", text)
    if text.strip():
        assert ast.get_docstring(modules()[path])


def test_nothing_is_defined_that_only_tests_use():
    """Public names count as used, because other programs import them."""
    public = (REPOSITORY / "docs/python.md").read_text()
    defined, used = set(), set(re.findall(r"`(\w+)[(`]", public))
    used |= {command.run.__name__ for _, command in VERBS}
    used |= {"log_message", "verify_request"}  # The standard library's server calls these methods.
    for path in MODULES:
        tree = modules()[path]
        for node in ast.walk(tree):
            match node:
                case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
                    defined.add(name)
                case ast.Name(id=name, ctx=ast.Load()) | ast.Attribute(attr=name):
                    used.add(name)
        for line in tree.body:
            match line:
                case (
                    ast.Assign(targets=[ast.Name(id=name)])
                    | ast.AnnAssign(target=ast.Name(id=name))
                ):
                    defined.add(name)
    own = {name for name in defined - used if not name.startswith("__")}
    assert own == set()


def test_no_test_is_skipped_or_patches_keel_by_name():
    for path in sorted((REPOSITORY / "tests").rglob("*.py")):
        if path == Path(__file__):
            continue
        text = path.read_text()
        assert not re.search(r"\b(skip|skipif|xfail|importorskip)\b\(", text), path
        assert not re.search(r"mock\.patch|monkeypatch\.setattr\((\"|')keel", text), path


def test_only_four_modules_catch_every_exception():
    found = {name_of(path) for path in MODULES if "except Exception" in path.read_text()}
    assert found == {
        "keel.__main__",
        "keel.entrypoints.channel",
        "keel.system.channel_server",
        "keel.mesh.reconcile.tend",
    }
    assert not any(re.search(r"except( BaseException)?:", path.read_text()) for path in MODULES)
