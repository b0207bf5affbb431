"""Other programs import these names, so each must accept all arguments that it ever accepted."""

import copy
import dataclasses
import dis
import importlib
import inspect
import re
import subprocess
import sys
from functools import reduce
from pathlib import Path

import pytest
from msgspec import Struct

from keel.mesh.etcd import doors
from keel.mesh.etcdmsg import AskPlace, Probe, Tell
from keel.mesh.etcdstate import Cluster, Queue, Stage
from tests.house.docs_kit import DOCS

NAMES = (Path(__file__).parent / "public-names.txt").read_text().splitlines()
"""Each line is a name with its arguments (`=` marks an optional one), or with its members."""
MODULES = (
    "keel.api",
    "keel.mesh.etcdpki",
    "keel.mesh.etcdstate",
    "keel.mesh.etcdconf",
    "keel.mesh.etcdclient",
    "keel.mesh.etcdmsg",
    "keel.mesh.etcd",
    "keel.system.etcd",
)


def found(dotted):
    module = max((one for one in MODULES if dotted.startswith(f"{one}.")), key=len)
    return reduce(getattr, dotted[len(module) + 1 :].split("."), importlib.import_module(module))


def members_of(cls: type) -> set[str]:
    """Return the public fields, properties and methods that keel gives a class."""
    bases = [base for base in cls.__mro__ if base.__module__.startswith("keel.")]
    names = {name for base in bases for name in (*vars(base), *inspect.get_annotations(base))}
    for base in bases:  # A plain class sets its fields in its constructor.
        if inspect.isfunction(init := vars(base).get("__init__")):
            steps = dis.get_instructions(init)
            names |= {step.argval for step in steps if step.opname == "STORE_ATTR"}
    return {name for name in names if not name.startswith("_")}


def test_the_list_has_every_member_of_the_public_classes():
    """Otherwise a member that keel no longer uses could be deleted unnoticed."""
    listed = dict(line.split(": ") for line in NAMES if ": " in line)
    unlisted = {
        f"{name}: {member}"
        for name in {re.split(r"[(:]", line)[0] for line in NAMES}
        if inspect.isclass(found(name))
        for member in members_of(found(name)) - set(listed.get(name, "").split())
    }
    assert unlisted == set()


@pytest.mark.parametrize("line", NAMES)
def test_a_public_name_accepts_its_listed_arguments(line):
    if ": " in line:
        name, members = line.split(": ")
        assert set(members.split()) - members_of(found(name)) == set()
        return
    name, bracket, listed = line.removesuffix(")").partition("(")
    assert found(name) is not None
    is_handle = name.startswith("keel.api.")  # programs pass these on, and do not copy them
    assert is_handle or Struct not in getattr(found(name), "__mro__", ())
    if not bracket:
        return
    now = inspect.signature(found(name)).parameters
    by_place, _, by_name = listed.partition("*")
    places = [one for one in by_place.strip(", ").split(", ") if one]
    names = [one for one in by_name.strip(", ").split(", ") if one]
    assert [one.removesuffix("=") for one in places] == list(now)[: len(places)]
    old = {one.removesuffix("=") for one in (*places, *names)}
    for one in (*places, *names):
        if one.endswith("="):
            assert now[one.removesuffix("=")].default is not inspect.Parameter.empty
    needed = {key for key, one in now.items() if one.default is inspect.Parameter.empty}
    assert old <= set(now)
    assert needed <= old


def test_the_manual_lists_the_public_modules_and_its_example_imports_no_other():
    """The scenario `programs` runs the example on a real member."""
    page = (DOCS / "python.md").read_text()
    assert set(re.findall(r"^\| `(keel\.\S+)` \|", page, flags=re.MULTILINE)) == set(MODULES)
    imports = re.findall(r"^from (\S+) import (\w+)$", page, flags=re.MULTILINE)
    assert len(imports) == page.count("import ") > 0
    listed = {re.split(r"[(:]", line)[0] for line in NAMES}
    assert {f"{module}.{name}" for module, name in imports} <= {*MODULES, *listed}


def test_importing_a_subpackage_of_etcd_loads_neither_the_join_nor_the_tend():
    code = "import sys; from keel.mesh.etcd import backup, signer; print(*sys.modules)"
    run = subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True)
    loaded = set(run.stdout.split())
    assert "keel.mesh.etcd.signer" in loaded
    assert not loaded & {"keel.mesh.lifecycle.joiner", "keel.mesh.reconcile.tend"}


def test_a_public_record_is_a_frozen_dataclass():
    asked = Probe(of_me=True)
    assert dataclasses.is_dataclass(Probe)
    assert dataclasses.asdict(asked) == {"of_me": True}
    assert dataclasses.replace(asked, of_me=False) == Probe()
    assert {asked, copy.deepcopy(asked), Probe()} == {Probe(of_me=True), Probe()}
    assert Tell() != AskPlace()
    hooks = {"etcd", "give_etcd_part", "confirming", "joined", "own_role"}
    assert {field.name for field in dataclasses.fields(doors())} >= hooks
    with pytest.raises(dataclasses.FrozenInstanceError):
        asked.of_me = False
    queue = dataclasses.replace(Queue(), entries=())
    entries, extra = dataclasses.fields(queue)
    assert (entries.default, entries.kw_only, extra.default_factory) == ((), True, dict)
    assert repr(queue) == "Queue(entries=(), extra={})"
    with pytest.raises(ValueError, match="formation"):  # the record's own checks run
        dataclasses.replace(Cluster(), stage=Stage.FORMED)
