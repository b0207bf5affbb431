"""Rotations of etcd's root on simulated nodes, from `start` to the phase `idle`."""

import pytest

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.etcd.credentials import commands as credential_commands, gate as credential_gate
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcd.rotation import member, signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdmsg import Ask, RotationAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Algorithm
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import ROTATION
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import Exit, Refused
from keel.results.outcome import Result
from keel.values.types import Secret
from tests.flow.arranged import given
from tests.flow.cli.dry_runs_kit import disks
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import (
    accepted,
    acknowledge,
    drop_old,
    fingerprint,
    issuer,
    phase,
    refused,
    roll_back,
    start,
    switching,
    trusted,
    until,
    use_elsewhere,
)
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import crl, failed, status_json, warned
from tests.monitoring.textfile import exporter_on, gauges

pytestmark = pytest.mark.simulated_hours


world = given(three_in_a_cluster)


def test_a_rotation_replaces_the_root_and_keeps_the_cluster(world):
    a = world.host("a")
    signer.start(a, world.loaded("a"))
    assert until(world, RotationPhase.SWITCHED)[0] is RotationPhase.DISTRIBUTING
    for name in "abc":
        assert (trusted(world, name), issuer(world, name)) == ([2, 1], 2)
        assert len(accepted(world, name)) == 2
    signer.drop_old(a, world.loaded("a"))
    until(world, RotationPhase.IDLE)
    for name in "abc":
        assert trusted(world, name) == [2]
        assert len(accepted(world, name)) == 1
        assert failed(world, name) == []
    assert not (a.paths.generation(1) / "root.key").exists()
    assert (a.paths.generation(1) / "root.pem").exists()
    assert len(world.etcd.births()) == 1


def kinds(world, name):
    """The key types of the member's roots, its own certificates and its program's certificate."""
    host = world.host(name)
    granted, leaves, server = (
        files.load_intermediate(host),
        files.load_leaves(host),
        files.load_server(host),
    )
    program = host.paths.installed_credential("patroni")
    held = [granted[1].certificate, leaves.member.leaf, leaves.client.leaf, server[1].leaf]
    if program.exists():
        (leaf,) = certs.parse_pem_certificates((program / "cert.pem").read_bytes(), most=1)
        assert certs.key_matches(Secret((program / "key.pem").read_bytes()), leaf)
        held.append(leaf)
    return {certs.algorithm_of(one) for one in (*files.load_roots(host), *held)}


def test_a_rotation_changes_the_key_type_to_rsa_and_back(world):
    """This includes a program, and a node that joins without knowing the root's key type. A
    rotation without --algorithm keeps the key type."""
    a, b = world.host("a"), world.host("b")
    credential_commands.provide(b, world.loaded("b"), "patroni", "postgres", None)

    def rotate(wanted, names):
        signer.start(a, world.loaded("a"), algorithm=wanted)
        until(world, RotationPhase.SWITCHED, names)
        drop_old(world)
        until(world, RotationPhase.IDLE, names)

    rotate(Algorithm.RSA4096, "abc")
    world.admit("d")
    world.rest(*"abcd")
    start(world)
    world.timers()
    assert kinds(world, "d") == {Algorithm.RSA4096}
    roll_back(world)
    until(world, RotationPhase.IDLE, "abcd")
    rotate(Algorithm.P256, "abcd")
    for name in "abcd":
        assert (kinds(world, name), trusted(world, name)) == ({Algorithm.P256}, [4])
        assert failed(world, name) == []


@pytest.mark.parametrize(
    "wanted", [RotationPhase.DISTRIBUTING, RotationPhase.SWITCHING, RotationPhase.SWITCHED]
)
def test_a_rollback_returns_to_the_old_root(world, wanted):
    start(world)
    if wanted is RotationPhase.SWITCHING:
        switching(world)
    until(world, wanted)
    roll_back(world)
    roll_back(world)  # repeating the command is allowed
    assert until(world, RotationPhase.IDLE)[0] is RotationPhase.ROLLING_BACK
    for name in "abc":
        assert (trusted(world, name), issuer(world, name)) == ([1], 1)
        assert failed(world, name) == []
    paths = world.host("a").paths
    assert not (paths.generation(2) / "root.key").exists()
    assert refused(roll_back, world) == "rotation-none"
    start(world)  # a root's number is never used again
    assert trusted(world, "a") == [3, 1]
    until(world, RotationPhase.SWITCHED)


def test_a_rollback_revokes_the_certificates_of_the_new_root(world):
    """The program's first certificate is still valid, but a newer one was signed. The rollback
    still finishes, and the next rotation certifies the same key again."""
    credential_commands.provide(world.host("b"), world.loaded("b"), "patroni", "postgres", None)
    start(world)
    until(world, RotationPhase.SWITCHED)
    granted = files.load_intermediate(world.host("b"))
    roll_back(world)
    until(world, RotationPhase.IDLE)
    world.timers()
    assert crl(world, "c").revokes(granted[1].certificate)
    start(world)
    until(world, RotationPhase.SWITCHED)
    assert failed(world, "b") == []


@pytest.mark.parametrize("inviter", ["a", "b"])
def test_a_node_that_joins_during_a_rotation_takes_part(world, inviter):
    start(world)
    world.settle()
    world.admit("d", inviter)
    world.rest(*"abcd")
    until(world, RotationPhase.SWITCHED, "abcd")
    assert issuer(world, "d") == 2
    drop_old(world)
    until(world, RotationPhase.IDLE, "abcd")
    assert trusted(world, "d") == [2]


def test_a_member_that_cannot_reach_the_signer_reports_its_outdated_certificate(world):
    start(world)
    switching(world)
    world.sync("a")
    world.net.cut("a", "b")
    world.timers("c", "b")
    why = member.progress(world.host("b")).why or ""
    assert "the intermediate certificate is not from root g2 yet" in why
    world.net.heal()
    until(world, RotationPhase.SWITCHED)


def test_a_rotation_starts_only_on_the_signer_and_only_once(world):
    with pytest.raises(Refused, match="a is the signer"):
        signer.start(world.host("b"), world.loaded("b"))
    assert refused(drop_old, world) == "rotation-none"
    start(world)
    assert refused(start, world) == "rotation-open"


def open_window(world):
    world.open_window("a", "c")


def silence(world):
    world.net.nodes["b"].power_off()


def leaderless(world):
    world.net.nodes["b"].units.stop(ETCD_UNIT)


def alarm(world):
    world.etcd.full.add("c")


@pytest.mark.parametrize(
    ("happens", "rule"),
    [
        (open_window, "rotation-window"),
        (silence, "rotation-unhealthy"),
        (leaderless, "rotation-unhealthy"),
        (alarm, "rotation-unhealthy"),
    ],
)
def test_a_rotation_does_not_start_if_it_could_not_finish(world, happens, rule):
    happens(world)
    assert refused(start, world) == rule


def test_a_rotation_waits_for_a_member_that_does_not_report_its_progress(world):
    start(world)
    world.net.unanswered.add(("b", ROTATION))
    left = signer.fetch_status(world.host("a"), world.loaded("a")).waiting
    assert [one.why for one in left if one.waiting_for == "b"] == ["unknown kind"]


def test_an_etcd_that_was_started_with_older_roots_since_is_restarted(world):
    before = world.etcd.processes["c"].accepts
    start(world)
    until(world, RotationPhase.SWITCHED)
    world.etcd.processes["c"].accepts = before
    until(world, RotationPhase.SWITCHING)
    until(world, RotationPhase.SWITCHED)
    assert len(accepted(world, "c")) == 2


def test_a_member_that_is_done_starts_a_pass_on_the_signer(world):
    start(world)
    world.sync("a")
    world.tend("a")
    world.kicks.clear()
    for name in "bcb":
        world.tend(name)
    assert "a" in {kick.args[0].name for kick in world.kicks}


def test_the_leader_restarts_last(world):
    start(world)
    world.sync("a")
    statuses = {name: local_status.status(world.host(name)) for name in "abc"}
    (leader,) = [name for name, own in statuses.items() if own.leader == own.member_id]
    signer_record.follow(world.host(leader))
    left = member.follow(State(world.host(leader), world.loaded(leader)))
    (wait,) = left.waiting
    assert wait.waiting_for in set("abc") - {leader}
    assert wait.why == f"etcd on {wait.waiting_for} must restart first"


def test_a_signing_record_that_arrives_during_a_pass_is_applied_in_that_pass(world):
    """The record arrives after the pass has installed etcd's files."""
    start(world)
    until(world, RotationPhase.SWITCHED)
    drop_old(world)
    world.sync("a")
    world.kicks.clear()
    for name in "bcb":  # the signer's turn may be the last
        world.tend(name)
    assert member.follow(State(world.host("a"), world.loaded("a"))).result is Result.DONE


def test_without_a_cluster_there_is_nothing_to_rotate(fresh):
    fresh.mesh("ab")
    assert refused(start, fresh) == "rotation-no-cluster"


def programs(world):
    """What the rotation is waiting for."""
    left = signer.fetch_status(world.host("a"), world.loaded("a")).waiting
    return [(one.what, one.waiting_for, one.remedy) for one in left]


def test_programs_get_certificates_of_the_new_root_before_it_signs_all(world):
    """keel renews the program on c. The operator creates and acknowledges new files for the
    exported certificate of b."""
    c = world.host("c")
    credential_commands.provide(c, world.loaded("c"), "patroni", "postgres", None)
    use_elsewhere(world, "first")
    old = fingerprint(world, "first")
    start(world)
    assert refused(lambda one: acknowledge(one, old), world) == "rotation-none"
    with pytest.raises(Refused, match="patroni needs no acknowledgment"):
        credential_gate.acknowledge(c, "patroni", old)
    switching(world)
    assert ("the certificate of patroni", "c", "") in programs(world)
    world.timers(seconds=7.0, rounds=3)
    out = "keel mesh etcd credentials copies --out DIR"
    assert programs(world) == [("the certificate of copies", "b", out)]
    assert refused(lambda one: acknowledge(one, old), world) == "credential-old"
    use_elsewhere(world, "second")
    world.timers(seconds=7.0)
    ((_, _, wanted),) = programs(world)
    assert wanted == "keel mesh etcd credentials copies --acknowledge FINGERPRINT"
    assert refused(lambda one: acknowledge(one, old), world) == "credential-root"
    assert issuer(world, "c") == 1
    assert typed(world, "a", "mesh etcd rotate-ca --follow")[1].splitlines()[-1] == f"  b# {wanted}"
    new = fingerprint(world, "second").partition("=")[2]
    words = wanted.removeprefix("keel ").replace("FINGERPRINT", new)
    dry = typed(world, "b", f"{words} --dry-run")[1]
    assert dry.splitlines()[1:] == ["  - record that copies uses its new files"]
    assert phase(world) is RotationPhase.AWAITING_CREDENTIALS
    assert typed(world, "b", words)[:2] == (0, "Acknowledged that copies uses its new files.")
    until(world, RotationPhase.SWITCHED)
    drop_old(world)
    until(world, RotationPhase.IDLE)
    assert failed(world, "b") == []


def test_an_acknowledgment_counts_for_one_root_and_one_rotation(world):
    """A rollback needs a new acknowledgment for the old root, and so does the next rotation."""
    use_elsewhere(world, "first")
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    use_elsewhere(world, "second")
    acknowledge(world, fingerprint(world, "second"))
    use_elsewhere(world, "third")  # the same root, so the acknowledgment still counts
    until(world, RotationPhase.SWITCHED)
    roll_back(world)
    for wanted, directory in (
        (RotationPhase.ROLLING_BACK, "fourth"),
        (RotationPhase.AWAITING_CREDENTIALS, "last"),
    ):
        until(world, wanted)
        world.timers(seconds=7.0, rounds=3)
        out = "keel mesh etcd credentials copies --out DIR"
        assert programs(world) == [("the certificate of copies", "b", out)]
        use_elsewhere(world, directory)
        stale = fingerprint(world, "second")
        assert refused(lambda one: acknowledge(one, stale), world) == "credential-root"  # noqa: B023
        world.timers(seconds=7.0)
        assert phase(world) is wanted
        acknowledge(world, fingerprint(world, directory))
        if wanted is RotationPhase.ROLLING_BACK:
            until(world, RotationPhase.IDLE)
            start(world)
    until(world, RotationPhase.SWITCHED)


def test_a_rotation_waits_for_an_exported_certificate_until_it_is_revoked(world):
    use_elsewhere(world, "first")
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    world.net.cut("a", "b")
    assert ("the certificate of copies", "b", "") in programs(world)
    world.net.heal()
    assert typed(world, "b", "mesh etcd credentials copies --revoke")[0] == 0
    assert refused(lambda one: acknowledge(one, ""), world) == "credential-unknown"
    until(world, RotationPhase.SWITCHED)


def test_a_rotation_waits_for_a_program_whose_run_command_fails(world):
    b = world.net.nodes["b"]
    credential_commands.provide(b.host, world.loaded("b"), "patroni", "postgres", "false")
    b.units.background_fails = True
    start(world)
    world.timers(seconds=7.0, rounds=5)
    standing = signer.fetch_status(world.host("a"), world.loaded("a"))
    assert standing.phase is RotationPhase.DISTRIBUTING
    assert standing.waiting[0].text == (
        "the rotation of etcd's root is waiting for b: b is waiting for patroni (the --run command"
        " of patroni has not succeeded yet. See `journalctl -u keel-credential-patroni` on b)"
    )


def test_rotate_ca_shows_the_plan_and_then_the_current_phase(world):
    def shown(words=""):
        status, found = document(world, "a", f"mesh etcd rotate-ca {words}")
        assert status == 0
        return found

    found = shown()
    assert (found["phase"], len(found["steps"])) == ("idle", 5)
    assert shown("start --dry-run") == found
    assert shown("start")["phase"] == "distributing"
    _, out, err = typed(world, "a", "mesh etcd rotate-ca")
    assert "phase: distributing" in out
    assert "waiting for b: b has not finished this phase yet" in out
    assert "--follow" in err[-1]
    before = disks(world)
    assert document(world, "a", "mesh etcd rotate-ca start --dry-run")[0] == Exit.REFUSED
    shown("rollback --follow --dry-run")
    assert disks(world) == before
    until(world, RotationPhase.SWITCHED)
    for step in ("drop-old", "rollback"):
        found = shown(f"{step} --dry-run")
        assert (found["phase"], len(found["steps"])) == ("switched", 2)
    assert shown("--follow")["phase"] == "switched"
    assert typed(world, "a", "mesh etcd rotate-ca drop-old --algorithm p256")[0] == 2
    assert shown("rollback")["phase"] == "rolling-back"
    until(world, RotationPhase.IDLE)
    _, out, _ = typed(world, "a", "mesh etcd rotate-ca --follow")
    assert out.startswith(
        "No rotation is in progress. The last rotation was rolled back."
        " Root g1 signs all certificates.\n"
    )


def waits(world):
    found = warned(world)
    return [one["text"].partition(". ")[0] for one in found if "rotate-ca" in one["remedy"]]


def test_a_delayed_or_unfinished_rotation_is_a_warning(world):
    start(world)
    until(world, RotationPhase.SWITCHED)
    assert waits(world) == []
    textfile = exporter_on(world, "a")
    world.net.clock.sleep(3600)
    world.net.nodes["c"].power_off()
    world.timers("a", "b")
    assert waits(world) == ["the root rotation is waiting for c"]
    record = files.load_signing_record(world.host("a"))
    assert status_json(world.host("a"))["rotation"] == {
        "phase": "switching",
        "since": codec.format_time(record.time),
        "waits_for": ["c"],
    }
    assert gauges(textfile)["keel_etcd_rotation_waits_for_members",] == 1
    world.boot("c")
    until(world, RotationPhase.SWITCHED)
    world.net.clock.sleep(7 * 86400)
    world.timers()
    assert waits(world) == ["the root rotation is not finished"]
    drop_old(world)
    until(world, RotationPhase.IDLE)
    world.timers()
    assert waits(world) == []


def test_a_progress_request_starts_no_pass_while_no_rotation_is_open(world):
    """Otherwise any member could make the signer run passes without limit."""
    host, node = world.host("b"), world.loaded("b")
    signer = node.view.by_key(world.loaded("a").key)
    world.kicks.clear()
    assert rpc.poll(host, node, [signer], Ask(), ROTATION, RotationAnswer)
    assert not world.kicks
