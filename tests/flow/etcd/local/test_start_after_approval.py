"""The start guard lets a sound voter start, and keel stops no etcd that the guard would refuse."""

import errno

import pytest

from keel.mesh.etcd.cluster import restart
from keel.mesh.etcd.local import start_guard
from keel.mesh.etcdconf import CRL_FILE, ENV_FILE
from keel.places.unit_names import ETCD_UNIT
from keel.ports import UnitRuns
from keel.results.errors import Refused
from keel.values.record_types import replace
from tests.flow.arranged import given
from tests.flow.faults.full_disk import CHANGES, GROWS
from tests.flow.growing import three_in_a_cluster

world = given(three_in_a_cluster)

KEELS_FILE = (f"/etc/etcd/keel/{ENV_FILE}", False)
TROUBLES = {"full": (errno.ENOSPC, GROWS), "read-only": (errno.EROFS, CHANGES)}


def refuse_writes(node, error, refused):
    """Refuse the writes of keel, also in /run. etcd's data is on another disk."""
    node.disk.refuse = lambda step: error if step.name in refused else None


@pytest.mark.parametrize("trouble", TROUBLES.values(), ids=TROUBLES)
@pytest.mark.parametrize("after_boot", [False, True], ids=["restart", "boot"])
def test_a_voter_starts_although_no_write_succeeds(world, trouble, after_boot):
    node = world.net.nodes["c"]
    node.units.stop(ETCD_UNIT)
    with (node.paths.etcd_config / ENV_FILE).open("a") as file:
        file.write("# The guard would rewrite this file.\n")
    if after_boot:
        node.paths.catching_up.touch()
    refuse_writes(node, *trouble)
    node.units.start(ETCD_UNIT)
    assert world.refused == []
    assert node.units.state(ETCD_UNIT).active == "active"
    said = "\n".join(node.console.said)
    assert "etcd starts with files that may be outdated" in said
    assert "etcd starts without a record of this check" in said


def test_a_start_without_its_record_makes_no_further_restart_due(world):
    node = world.net.nodes["c"]
    with node.paths.etcd_drop_in.open("a") as file:
        file.write("# Another setting.\n")
    assert start_guard.restart_due(node.host)
    refuse_writes(node, *TROUBLES["full"])
    node.units.restart(ETCD_UNIT)
    assert not start_guard.restart_due(node.host)


def test_etcd_does_not_start_if_its_missing_revocation_list_cannot_be_written(world):
    node = world.net.nodes["c"]
    node.units.stop(ETCD_UNIT)
    (node.paths.etcd_config / CRL_FILE).unlink()
    refuse_writes(node, *TROUBLES["full"])
    node.units.start(ETCD_UNIT)
    assert node.units.state(ETCD_UNIT).active != "active"
    assert "no space left" in world.refused[-1][1].summary()


def with_environment_file(world, content, *, path="/etc/etcd.local", is_optional=False):
    node = world.net.nodes["c"]
    if content is not None:
        (node.paths.root / "etc/etcd.local").write_text(content)
    unit = node.units.unit(ETCD_UNIT)
    unit.runs = UnitRuns(
        environment_files=(KEELS_FILE, (path, is_optional)), unset_environment="HTTPS_PROXY"
    )
    return unit


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ('ETCD_ENABLE_V2="true"\n', "ETCD_ENABLE_V2, which enables"),
        ("ETCD_DATA_DIR=/srv/etcd\n", "a value for ETCD_DATA_DIR that differs"),
        (None, "the missing file /etc/etcd.local"),
    ],
)
def test_a_restart_is_refused_for_an_environment_file_that_would_keep_etcd_down(
    world, content, reason
):
    unit = with_environment_file(world, content)
    starts = unit.starts
    with pytest.raises(Refused, match=reason):
        restart.restart(world.host("c"), world.loaded("c"))
    assert (unit.active, unit.starts) == (True, starts)


@pytest.mark.parametrize(
    "content", [None, "ETCD_LOG_LEVEL=debug\nETCD_ENABLE_V2='false'\nHTTPS_PROXY=http://proxy\n"]
)
def test_a_harmless_environment_file_does_not_prevent_a_restart(world, content):
    with_environment_file(world, content, is_optional=True)
    assert restart.restart(world.host("c"), world.loaded("c")) is None


def test_a_wildcard_in_the_name_of_an_environment_file_is_expanded(world):
    with_environment_file(world, "ETCD_FORCE_NEW_CLUSTER=true\n", path="/etc/*.local")
    with pytest.raises(Refused, match="ETCD_FORCE_NEW_CLUSTER"):
        start_guard.refuse_next_start(world.host("c"))


def test_a_restart_is_judged_by_the_variables_that_systemd_would_pass(world):
    unit = with_environment_file(world, "ETCD_ENABLE_V2=false\nA='\nETCD_WAL_DIR=/inside'\n")
    unit.runs = replace(unit.runs, environment="ETCD_ENABLE_V2=true")
    start_guard.refuse_next_start(world.host("c"))
    unit.runs = replace(unit.runs, unset_environment="ETCD_PRE_VOTE")
    with pytest.raises(Refused, match="no value for ETCD_PRE_VOTE"):
        start_guard.refuse_next_start(world.host("c"))


def test_a_file_that_the_sandbox_hides_does_not_prevent_a_restart(world):
    (world.host("c").paths.root / "root").mkdir(exist_ok=True)  # The sandbox shows it empty.
    with_environment_file(world, None, path="/root/etcd.env")
    assert restart.restart(world.host("c"), world.loaded("c")) is None
