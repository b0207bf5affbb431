"""The warnings that follow from the facts about this node alone."""

from datetime import timedelta
from pathlib import Path

import pytest

from keel.mesh.monitoring.deciding.check_results import CheckResult, CheckState
from keel.mesh.monitoring.deciding.local_report import (
    PrivateDirectory,
    RecoveryGap,
    UnfinishedRestore,
)
from keel.mesh.monitoring.deciding.local_warnings import RECOVERY_GRACE, warnings
from keel.mesh.wireguard.bridge_survey import Bridges
from keel.spec.model import Spec
from keel.values.record_types import replace
from tests.cases import cases
from tests.flow.monitoring.reports_kit import healthy_voter

PATH = Path("/var/lib/keel")


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    return healthy_voter(tmp_path_factory.mktemp("world")).mesh


def codes(mesh, **facts):
    changed = replace(mesh, local=replace(mesh.local, **facts))
    return " ".join(one.code for one in warnings(Spec(), changed))


def gap(mesh, age, is_root_uncopied):
    changed = mesh.local.time - age
    return RecoveryGap(why="x", remedy="y", last_change=changed, is_root_uncopied=is_root_uncopied)


def test_the_warnings_keep_their_order(mesh):
    assert codes(mesh) == ""
    found = codes(
        replace(mesh, checks=(CheckResult(name="x", state=CheckState.UNKNOWN, text="y"),)),
        directories=[PrivateDirectory(path=PATH, mode=0o750, owner="root", proper_owner="root")],
        full_directory=PATH,
        low_directory=PATH,
        has_unproven_clone=True,
        damaged_files=[("x", "y")],
        failed_sync=("x", "y"),
        hosts_error="x",
        heartbeat_error="x",
        recovery_gap=gap(mesh, RECOVERY_GRACE, True),
        is_joining=True,
        unfinished_restore=UnfinishedRestore(record=PATH, text="x", remedy="y"),
        has_saved_relay_table=True,
        firewall_tables=(),
        is_proxy_down=True,
        bridges=Bridges(present=(), missing=("x",), unlisted=("y",)),
    )
    assert found == (
        "file-exposed disk-space disk-low clone state-damaged sync-failed hosts-outdated"
        " firewall-saved join-unconfirmed restore-unfinished unit-idle bridge-missing"
        " heartbeat-failed check-failed firewall-unloaded recovery-outdated"
    )


@cases(
    "age, is_root_uncopied, expected",
    {
        "the timers still have time": (RECOVERY_GRACE, False, ""),
        "the timers had their time": (
            RECOVERY_GRACE + timedelta(seconds=1),
            False,
            "recovery-outdated",
        ),
        "only this node has the root's key": (timedelta(), True, "recovery-outdated"),
    },
)
def test_a_gap_in_the_recovery_has_a_grace_period(mesh, age, is_root_uncopied, expected):
    assert codes(mesh, recovery_gap=gap(mesh, age, is_root_uncopied)) == expected
