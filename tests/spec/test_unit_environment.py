"""keel finds the same environment for a unit as systemd does."""

import pytest

from keel.mesh.node import unit_quota
from keel.ports import UnitRuns
from keel.spec import unit_environment, unit_syntax
from tests.fakes.net import FakeNet
from tests.spec import unit_cases
from tests.spec.unit_cases import CASES, DIR

UNIT = "case.service"
QUOTA = unit_quota.VARIABLE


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
def test_a_drop_in_is_read_as_systemd_reads_it(host, case):
    for name, content in case.files.items():
        write(host, f"{DIR}/{name}", content)
    drop_in = write(host, "drop-in.conf", f"[Service]\n{case.settings}\n")
    found = unit_environment.of_drop_ins(host.files, host.paths.root, UNIT, [drop_in])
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


def drop_in(host, parent, name, setting):
    return write(host, f"{parent}/systemd/system/etcd.service.d/{name}", f"[Service]\n{setting}\n")


def test_the_quota_of_the_last_drop_in_in_any_directory_counts(host):
    drop_in(host, "etc", "10-early.conf", f"Environment={QUOTA}={100 << 20}")
    drop_in(host, "etc", "50-keel.conf", f"Environment={QUOTA}={200 << 20}")
    assert (unit_quota.installed(host), unit_quota.of_operator(host)) == (200, None)
    drop_in(host, "etc", "60-own.conf", f"Environment={QUOTA}={300 << 20}")
    drop_in(host, "run", "70-runtime.conf", f"Environment={QUOTA}={400 << 20}")
    assert unit_quota.of_operator(host) == 400
    mask = host.paths.etcd_drop_in.with_name("70-runtime.conf")
    mask.symlink_to("/dev/null")
    assert unit_quota.of_operator(host) == 300
    write(host, "etc/default/etcd", f"{QUOTA}={500 << 20}\n")
    drop_in(host, "usr/lib", "55-file.conf", "EnvironmentFile=-/etc/default/%p")
    assert unit_quota.of_operator(host) == 500


@pytest.mark.parametrize(
    ("value", "megabytes"),
    [
        *((spelling, 16) for spelling in ("16777216", "+16_777_216", "0x1000000", "0100000000")),
        *((no_quota, None) for no_quota in ("", "0", "-1", "2G", "16777216.5", "9" * 5000)),
    ],
    ids=lambda value: str(value)[:12],
)
def test_the_quota_is_read_as_etcd_reads_the_number(value, megabytes):
    assert unit_quota.in_environment({QUOTA: value}) == megabytes
