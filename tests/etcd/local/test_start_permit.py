"""A bootstrap's start permit is valid once, in this boot, briefly, and for unchanged files."""

import json

import pytest

from keel.entrypoints import etcd_start_check, etcdguard
from keel.errors import Exit
from keel.mesh.etcd.local import start_permit
from tests.etcd.local.start_guard_kit import Answers, at_its_address, install, marker_of, with_data
from tests.etcdstate import make
from tests.fakes.net import FakeNet

BOOT = "0c1f"


@pytest.fixture
def node(tmp_path):
    found = install(at_its_address(FakeNet(tmp_path).node("c")))
    found.paths.boot_id.parent.mkdir(parents=True, exist_ok=True)
    found.paths.boot_id.write_text(f"{BOOT}\n")
    return found


@pytest.fixture
def permitted(node):
    etcd_start_check.permit(node.host, Answers())
    return node


def consume(node, *, boot=BOOT, later=1.0):
    now = node.clock.monotonic() + later
    return start_permit.consume(node.files, node.paths, boot=boot, now=now, invocation="abc")


def test_a_permitted_bootstrap_may_start_once(permitted):
    assert marker_of(permitted) is not None
    assert consume(permitted)
    assert json.loads(permitted.paths.etcd_loaded.read_bytes())["invocation"] == "abc"
    assert not consume(permitted)


def test_a_refused_start_gets_no_permit(node):
    etcd_start_check.permit(node.host, Answers(led=(make.address("a"),)))
    assert not consume(node)
    assert marker_of(node) is None


def test_issuing_a_permit_does_not_wait_for_a_missing_address(tmp_path):
    node = install(FakeNet(tmp_path).node("c"))
    before = node.clock.monotonic()
    etcd_start_check.permit(node.host, Answers())
    assert not consume(node)
    assert node.clock.monotonic() == before


def touch(name):
    def change(node):
        path = getattr(node.paths, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"other")

    return change


CHANGES = {
    name: touch(name)
    for name in (
        *("etcd_cluster", "etcd_record", "etcd_trust", "etcd_marker", "disk_age"),
        *("etcd_drop_in", "etcd_condition", "etcd_permit"),
    )
} | {
    "installed": lambda node: (node.paths.etcd_config / "member.pem").write_bytes(b"other"),
    "installed-missing": lambda node: (node.paths.etcd_config / "crl.der").unlink(),
    "installed-extra": lambda node: (node.paths.etcd_config / "more").touch(),
    "data": with_data,
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_a_permit_is_invalid_after_any_checked_file_changes(permitted, change):
    change(permitted)
    assert not consume(permitted)


@pytest.mark.parametrize(
    ("boot", "later"),
    [("other", 1.0), (BOOT, start_permit.PERMIT_SECONDS + 1.0), (BOOT, -1.0)],
    ids=["another-boot", "late", "of-the-future"],
)
def test_a_permit_from_another_time_or_boot_is_invalid(permitted, boot, later):
    assert not consume(permitted, boot=boot, later=later)
    assert not consume(permitted)  # used up by the attempt


@pytest.mark.parametrize("part", [{"time": "now"}, {"loads": None}], ids=["time", "loads"])
def test_a_malformed_permit_is_invalid(permitted, part):
    permit = json.loads(permitted.paths.etcd_permit.read_bytes())
    permitted.paths.etcd_permit.write_text(json.dumps({**permit, **part}))
    assert not consume(permitted)


def test_a_second_permit_does_not_overwrite_the_record_of_a_starting_etcd(permitted):
    """The first start is still queued in systemd, so a pass sees no etcd and starts it again."""
    assert consume(permitted)
    told = permitted.paths.etcd_loaded.read_bytes()
    etcd_start_check.permit(permitted.host, Answers())
    assert permitted.paths.etcd_permit.exists()
    assert permitted.paths.etcd_loaded.read_bytes() == told


def test_the_guard_lets_a_permitted_bootstrap_start(node, capsys):
    etcd_start_check.permit(node.host, Answers())
    permit = json.loads(node.paths.etcd_permit.read_bytes())
    permit["time"] = etcdguard.SystemClock().monotonic()
    node.paths.etcd_permit.write_text(json.dumps(permit))
    assert etcdguard.run(node.paths) == Exit.DONE
    assert "keel has just checked this start" in capsys.readouterr().err
    assert not node.paths.etcd_permit.exists()  # nothing permits the second start
