"""keel finds the same environment for a unit as systemd does."""

import re

import pytest

from keel.ports import UnitRuns
from keel.spec import unit_environment, unit_syntax
from tests.fakes.net import FakeNet
from tests.spec import unit_cases
from tests.spec.unit_cases import CASES, DIR


@pytest.fixture
def host(tmp_path):
    return FakeNet(tmp_path).node("a").host


def write(host, path, text):
    file = host.paths.root / path.lstrip("/")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


def of_unit(host, **runs):
    return unit_environment.of_unit(host.files, host.paths.root, UnitRuns(**runs))


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_the_environment_is_built_as_systemd_builds_it(host, case):
    for name, content in case.files.items():
        write(host, f"{DIR}/{name}", content)
    paths = re.findall(r"EnvironmentFile=(-?)(\S+)", case.settings)
    found = of_unit(
        host,
        environment=" ".join(re.findall(r"(?m)^Environment=(.*)", case.settings)),
        environment_files=tuple((path, bool(dash)) for dash, path in paths),
        unset_environment=" ".join(re.findall(r"UnsetEnvironment=(.*)", case.settings)),
    )
    assert (found.variables, found.missing) == (case.variables, ())


def test_arguments_are_expanded_as_systemd_expands_them():
    found = unit_syntax.expand(unit_cases.ARGUMENTS.split(), unit_cases.ARGUMENT_VARIABLES)
    assert found == unit_cases.EXPANDED


def test_the_lists_of_systemctl_show_are_unquoted(host):
    shown = r'"A=a b" "B=\$y\`z\\" "C=\n\001é" "D=\"" E=5'
    found = of_unit(host, environment=shown, unset_environment='E "A=a b"')
    assert found.variables == {"B": "$y`z\\", "C": "\n\x01é", "D": '"'}


def test_only_a_required_file_in_a_visible_directory_is_missing(host):
    write(host, f"{DIR}/other", "")
    (host.paths.root / "root").mkdir(exist_ok=True)  # The sandbox shows this directory empty.
    files = ((f"{DIR}/a", False), (f"{DIR}/b", True), ("/root/c", False), (f"{DIR}/*.d", False))
    assert of_unit(host, environment_files=files).missing == (f"{DIR}/a", f"{DIR}/*.d")


def test_a_required_file_is_also_missing_with_its_directory(host):
    write(host, f"{DIR}/other", "")
    (host.paths.root / "root").mkdir(exist_ok=True)
    files = ((f"{DIR}/gone/a", False), ("/root/hidden/b", False))
    assert of_unit(host, environment_files=files).missing == (f"{DIR}/gone/a",)


def test_no_value_is_in_the_repr(host):
    assert "secret" not in repr(of_unit(host, environment="A=secret"))
