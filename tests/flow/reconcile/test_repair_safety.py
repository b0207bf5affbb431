"""The repair of a damaged file is safe (keel.mesh.reconcile.repair.replacements).

Blocked and removed members stay out, and the signer signs nothing twice.
"""

import pytest

from keel.mesh.etcd.ca import signing
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import trust_store
from keel.mesh.membership.records import Removal
from keel.mesh.node import store
from keel.mesh.reconcile.repair import retry
from keel.results.errors import PeerError, Refused, StateCorrupt
from keel.values.record_types import replace
from tests.flow.arranged import arranged, given
from tests.flow.held import failed, status_json, warned
from tests.flow.removing import sign
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    """a, b and c are members, and a is the signer. d was removed."""
    world = World(scratch)
    world.mesh("abcd")
    sign(world, "a", "d")
    world.timers("a", "b", "c", rounds=2)
    return world


@pytest.mark.parametrize("torn", [b'{"roots":[', None], ids=["torn", "gone"])
def test_a_block_survives_damage_to_the_trust_store(world, torn):
    host, key = world.host("b"), world.loaded("c").key
    trust = trust_store.with_block(world.loaded("b").trust, key, why="x", now=host.clock.now())
    store.save_trust(host, trust)
    world.sync("b")
    if torn is None:
        host.paths.trust.unlink()
    else:
        host.paths.trust.write_bytes(torn)
    world.timers("b")
    assert world.loaded("b").trust == trust
    assert world.loaded("c").address not in world.peers("b")
    (text,) = (w["text"] for w in warned(world, "b") if w["code"] == "state-damaged")
    assert text.startswith(f"the state file {host.paths.trust} was damaged")
    assert host.files.read(host.paths.damaged / "keel_mesh_trust.json") == torn


def test_status_names_a_damaged_file_before_a_pass_has_read_it(world):
    host = world.host("b")
    host.paths.etcd_record.write_bytes(b"{")
    found = status_json(host)["warnings"]
    assert str(host.paths.etcd_record) in str(found)
    world.timers("b")
    assert "state-corrupt" not in str(status_json(host))


def test_a_damaged_file_without_a_good_copy_stops_the_sync_and_is_kept(world):
    host = world.host("b")
    for path in (host.paths.copies / "trust.json", host.paths.trust):
        path.write_bytes(b"{")
    with pytest.raises(StateCorrupt):
        world.sync("b")
    assert host.paths.trust.read_bytes() == b"{"
    assert not host.files.exists(host.paths.damaged)


def test_a_damaged_file_of_a_finished_reset_is_moved_aside(world):
    host = world.host("b")
    host.paths.etcd_reset.write_bytes(b"{")
    world.tend("b")
    assert failed(world, "b") == []
    assert (host.paths.damaged / "keel_etcd_reset.json").read_bytes() == b"{"


def test_a_node_that_lost_a_removal_is_behind_until_it_receives_the_record_again(world):
    host, gone = world.host("b"), world.loaded("d").key
    entries = world.loaded("b").roster.entries
    (removal,) = (one.record for one in entries.values() if isinstance(one.body, Removal))
    (host.paths.roster / removal).write_bytes(b"")
    world.net.partition("b", "acd")
    world.timers("b")
    assert gone not in world.loaded("b").view.removed
    assert host.files.exists(host.paths.catching_up)
    world.net.heal()
    world.timers("b")
    assert gone in world.loaded("b").view.removed
    assert not host.files.exists(host.paths.catching_up)


def test_a_signer_with_a_damaged_ledger_signs_nothing_until_it_has_caught_up(world):
    host = world.host("a")
    before = files.load_ledger(host)
    lines = host.paths.ledger.read_bytes().splitlines(keepends=True)
    host.paths.ledger.write_bytes(b"".join([lines[0], b"\x00" * 512 + b"\n", *lines[2:]]))
    world.net.partition("a", "bc")
    world.timers("a")
    assert len(files.load_ledger(host).lines) == len(before.lines) - 1
    with raises(Refused, "holder-restored"):
        signing.require_signer(host)
    world.net.heal()
    world.timers("a")
    signing.require_signer(host)
    held = {one.serial for one in files.load_ledger(host).lines}
    live = {world.loaded(name).address for name in "abc"}
    assert {one.serial for one in before.lines if one.address in live} <= held


# --- several files are lost at once


def test_a_damaged_cluster_json_without_a_matching_marker_becomes_idle(world):
    host = world.host("c")
    marker = host.paths.etcd_marker.read_bytes()
    other = marker.replace(files.load_cluster(host).formation.encode(), b"f" * 16)  # type: ignore[union-attr]
    for left in (other, None):
        host.paths.etcd_cluster.write_bytes(b"{")
        if left is None:
            host.paths.etcd_marker.unlink()
        else:
            host.paths.etcd_marker.write_bytes(left)
        found = retry.run_with_repair(host, lambda: files.load_cluster(host))
        assert found.stage is Stage.IDLE


def test_a_damaged_marker_is_not_rebuilt_during_a_bootstrap(world):
    host = world.host("c")
    cluster = files.load_cluster(host)
    host.save(host.paths.etcd_cluster, replace(cluster, stage=Stage.STARTING))
    host.paths.etcd_marker.write_bytes(b"{")
    assert retry.run_with_repair(host, lambda: files.load_marker(host)) is None


def test_a_member_that_lost_its_roots_and_the_signers_statement_gets_them_again(world):
    host = world.host("c")
    held = files.load_roots(host)
    for lost in ((host.paths.etcd_trust, host.paths.signer_statement), (host.paths.etcd_trust,)):
        for path in lost:
            path.write_bytes(b"")
        world.timers("c", rounds=2)
        assert files.load_roots(host) == held
    host.paths.etcd_trust.write_bytes(b"")
    host.paths.signer_statement.unlink()
    world.timers("c")
    assert files.load_roots(host) == held


def test_an_unfinished_join_continues_after_its_file_is_damaged(world):
    world.node("e")
    token = world.invite("a")
    world.net.cut("a", "e")
    with pytest.raises(PeerError):
        world.join("e", token)
    world.net.heal()
    host = world.host("e")
    (host.paths.pending_join(token.mesh) / "join.json").write_bytes(b"")
    retry.run_with_repair(host, lambda: world.join("e", token))
    assert world.loaded("e").mesh == token.mesh


def test_a_damaged_root_without_any_copy_stops_the_signer(world):
    host = world.host("a")
    root = host.paths.generation(1) / "root.pem"
    for path in (host.paths.etcd_trust, host.paths.signer_statement, root):
        path.write_bytes(b"")
    with pytest.raises(StateCorrupt):
        retry.run_with_repair(host, lambda: State(host).authority)
    assert not root.read_bytes()


def test_a_directory_in_place_of_a_state_file_is_moved_aside(world):
    host = world.host("b")
    host.paths.settings.unlink()
    host.paths.settings.mkdir()
    world.sync("b")
    assert host.paths.settings.is_file()
    assert (host.paths.damaged / "keel_mesh_network.json").is_dir()


def test_an_emptied_ledger_stops_the_signer_until_it_has_caught_up(world):
    host = world.host("a")
    host.paths.ledger.write_bytes(b"")
    world.net.partition("a", "bc")
    world.timers("a")
    with raises(Refused, "holder-restored"):
        signing.require_signer(host)


def test_a_file_that_another_process_has_just_repaired_stays(world):
    world.cluster("abc")
    host = world.host("b")
    late = [StateCorrupt(host.paths.etcd_trust, "as it was a moment ago")]

    def load():
        if late:
            raise late.pop()
        return files.load_roots(host)

    assert retry.run_with_repair(host, load)


def test_etcd_gets_its_crl_back_before_a_start_even_without_the_cluster_record(world):
    world.cluster("abc")
    node = world.net.nodes["b"]
    node.units.stop("etcd.service")
    node.paths.etcd_record.unlink()
    (node.paths.etcd_config / "crl.der").unlink()
    node.units.start("etcd.service")
    assert (node.paths.etcd_config / "crl.der").read_bytes() == node.paths.etcd_crl.read_bytes()
