"""State that earlier releases wrote (tests/state).

Each mesh continues with its etcd cluster, and rewriting a file loses nothing.
"""

import copy
import json
import re
import shutil
import tarfile
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from keel.cli import status
from keel.formats import codec
from keel.mesh import etcd
from keel.mesh.etcd.backup.copy_names import DirectoryResult
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites, save_invite
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.invite.token import Token
from keel.mesh.monitoring.alerting import alert_records
from keel.mesh.node import clock_skew, last_pass, net_settings, store
from keel.mesh.reach import address_book
from keel.mesh.reconcile import apply
from keel.system.files import DurableFiles
from keel.values.types import Secret
from tests.fakes.clock import START
from tests.fakes.etcd import Cluster, Member
from tests.flow.commands import typed
from tests.flow.held import status_json
from tests.flow.node.kept_state_kit import STATE
from tests.flow.world import World

SAVED = {
    "d75afd2": datetime(2026, 12, 24, 2, 21, tzinfo=UTC),
    "324e4f8": datetime(2026, 12, 26, 2, 0, tzinfo=UTC),
    "3da32d68": datetime(2026, 12, 26, 18, 50, tzinfo=UTC),
    "496b4358": datetime(2026, 12, 28, 9, 45, tzinfo=UTC),
    "55b13906": datetime(2026, 12, 29, 0, 50, tzinfo=UTC),
    "4ba40e33": datetime(2026, 12, 30, 4, 14, tzinfo=UTC),
    "17a2eb61": datetime(2027, 1, 1, 1, 56, tzinfo=UTC),
    "35106c84": datetime(2027, 1, 3, 6, 21, tzinfo=UTC),
    "09a70fcd": datetime(2027, 1, 4, 10, 50, tzinfo=UTC),
    "ef4a32be": datetime(2027, 1, 5, 20, 25, tzinfo=UTC),
    "a976c8a3": datetime(2027, 1, 9, 13, 6, tzinfo=UTC),
}
"""When each state was saved. Its invites are valid for a day, and its certificates for 30 days."""
UNUSED = {
    "d75afd2": r"/(pinned|nonces)$",
    "324e4f8": r"/(pinned$|(intermediate|leaf|server)/1/|roots/g1/|copies/lived$|exported.json)",
    "3da32d68": r"/(pinned|copies/lived)$",
    "496b4358": r"/(pinned|roots/g1/copied|copies/lived)$",
    "55b13906": r"/((pinned|copied|copies/lived)$|(intermediate|leaf|server)/1/|roots/g1/)",
    "4ba40e33": r"/(pinned|roots/g1/copied|copies/lived)$",
    "17a2eb61": r"/(pinned|roots/g1/copied|copies/lived)$",
    "35106c84": r"/(pinned|roots/g1/copied|copies/lived)$",
    "09a70fcd": r"/(pinned|roots/g1/copied|copies/lived)$",
    "ef4a32be": r"/(pinned|roots/g1/copied|copies/lived)$",
    "a976c8a3": r"/(pinned|roots/g1/copied|copies/lived)$",
}
"""Files that the status does not read: those of the first join, a rotation, a copy, an export."""
SUPERSEDED = {("ef4a32be", "c"): "server/1"}
"""c got its first certificate for the client port without its names, and then a second one."""
OWNERS = {101: "etcd", 65534: "nobody", 10001: "10001"}
VOTERS = "abc"
WITH_FOUR = ("55b13906", "4ba40e33", "17a2eb61", "09a70fcd", "ef4a32be")
MEMBERS = dict.fromkeys(SAVED, VOTERS) | dict.fromkeys(WITH_FOUR, "abcd")
WITH_RESTORED_VOTER = ("09a70fcd", "ef4a32be")
"""d is a fourth voter, and knows that its disk was restored. In ef4a32be, only etcd's data was."""
WITH_DIVERGED_DATA = ("a976c8a3",)
"""c has recovered, and warns until the operator has moved its saved data away."""
SIGNER = dict.fromkeys(SAVED, "a") | {"3da32d68": "b", "55b13906": "b", "17a2eb61": "b"}
WITHOUT_CERTIFICATES = {("4ba40e33", "d"), ("17a2eb61", "d")}
"""These members have no etcd, and have never been its clients."""


def warned(found):
    """Return the warning codes, except signer-unexported: the first meshes have no recovery key."""
    codes = [one["code"] for one in found["warnings"]]
    return [code for code in codes if code != "signer-unexported"]


class WatchedFiles(DurableFiles):
    """Records the paths that were read."""

    def __init__(self, node):
        super().__init__(node.disk)
        self.opened: set[Path] = set()

    def read(self, path, *, max_bytes=1 << 20):
        self.opened.add(path)
        return super().read(path, max_bytes=max_bytes)


@pytest.fixture(params=SAVED)
def release(request):
    return request.param


@pytest.fixture
def world(tmp_path, release):
    """The members with their saved disks, before keel has run."""
    world = World(tmp_path)
    world.net.clock.leap((SAVED[release] - START).total_seconds())
    restore(world, release, MEMBERS[release])
    give_data(world, MEMBERS[release] if release in WITH_RESTORED_VOTER else VOTERS)
    return world


def restore(world, release, names):
    with tarfile.open(STATE / f"keel-{release}.tar.gz") as archive:
        for name in names:
            node = world.node(name)
            node.move(IPv4Address(f"198.51.100.{'abcde'.index(name) + 1}"))
            node.files = WatchedFiles(node)
            # One spec has a directory for copies; test_copies.py writes into real ones.
            node.proc.answers["systemd-run",] = codec.dumps(DirectoryResult())
            unpack(archive, f"state-{release}/{name}/", node)
            # The fake units do not run the operator's checks.
            shutil.rmtree(node.paths.checks, ignore_errors=True)


def unpack(archive, below, node):
    """Unpack everything except etcd's data, which is large and which the fake etcd cannot read.

    A held copy of that data would prove that the fake cluster has another history.
    """
    # The archive is the project's own. Debian 12's Python has no filters; later ones want one.
    archive.extraction_filter = lambda member, _: member
    for found in archive:
        if found.name.startswith(below) and not re.search(r"/data/member|/held\.", found.name):
            inside = copy.copy(found)
            inside.name = found.name.removeprefix(below)
            if found.issym():
                shutil.rmtree(node.root / inside.name, ignore_errors=True)
                inside.linkname = f"{node.root}{found.linkname}"
            archive.extract(inside, node.root)
            if found.uid:
                # The fake disk finds an owner by the path that keel uses, which may be a link's.
                for path in (inside.name, inside.name.replace("srv/disk/", "var/lib/")):
                    node.disk.owners[path] = OWNERS[found.uid]


def give_data(world, voters):
    """Give the fake etcds the cluster that the saved state describes."""
    cluster_id = files.load_cluster(world.host("a")).cluster_id
    assert cluster_id is not None
    cluster = Cluster(cluster_id, 1, {}, formed=True, data={b"greeting": b"hello"})
    world.etcd.clusters.append(cluster)
    for number, name in enumerate(voters, 1):
        node = world.net.nodes[name]
        lines = (node.paths.etcd_config / "etcd.env").read_text().splitlines()
        env = dict(line.split("=", 1) for line in lines if "=" in line)
        cluster.members[number] = Member(
            number,
            env["ETCD_INITIAL_ADVERTISE_PEER_URLS"],
            name=env["ETCD_NAME"],
            client_urls=(env["ETCD_ADVERTISE_CLIENT_URLS"],),
            caught_up=True,
        )
        data = node.paths.etcd_log / "0.wal"
        data.parent.mkdir(parents=True)
        data.write_text(json.dumps({"serial": 1, "member": number, "had_leader": True}))


def resume(world, release):
    """Run the commands that follow a restore (docs/backup.md), and then each timer once."""
    for name in world.net.nodes:
        world.up(name)
    for name in world.net.nodes:
        apply.apply(world.host(name))
    world.find_paths(seconds=60)  # Members that were behind NAT have no endpoint for each other.
    world.timers()
    if not world.formed(VOTERS):
        world.timers(rounds=6)  # A disk on another machine waits five minutes.
    if "d" in world.net.nodes and "restored" in warned(status_json(world.host("d"))):
        assert typed(world, "d", "mesh etcd recover")[0] == 0
        world.tends("abcd")
    if release in WITH_DIVERGED_DATA:
        assert "etcd-diverged" in warned(status_json(world.host("c")))
        (saved,) = world.host("c").paths.snapshots.glob("diverged-*.db")
        saved.rename(world.net.nodes["c"].root / saved.name)


def state(node):
    """Return the content of the node's state files and of its spec, by path."""
    kept = (node.paths.mesh, node.paths.etcd, node.paths.etcd_marker, node.paths.spec)
    found = [path for place in kept for path in (place, *place.rglob("*")) if path.is_file()]
    return {str(path.relative_to(node.root)): path.read_bytes() for path in found}


@pytest.mark.simulated_hours
def test_the_saved_members_continue_as_one_cluster_without_warnings(world, release):
    resume(world, release)
    refused = {(name, error.rule) for name, error in world.refused}
    # Members behind NAT first reach no other member, and have another address than in the lab.
    refused = {one for one in refused if one[1] not in ("start-alone", "start-clone-check")}
    assert refused == ({("d", "start-restored")} if release in WITH_RESTORED_VOTER else set())
    assert world.agree(MEMBERS[release])
    assert world.formed(VOTERS)
    assert len(world.etcd.clusters) == 1
    for name in VOTERS:
        found = status_json(world.host(name))
        assert [member["state"] for member in found["members"]] == ["up"] * (
            len(MEMBERS[release]) - 1
        )
        assert (found["etcd"]["phase"], warned(found)) == ("voter", [])


@pytest.mark.parametrize(
    ("release", "name"), [(release, name) for release in SAVED for name in MEMBERS[release]]
)
def test_every_file_is_read_and_loses_nothing_when_it_is_written_again(world, release, name):
    """A field that only another release knows must be kept, too."""
    node = world.net.nodes[name]
    for path in (*node.paths.mesh.rglob("*.json"), *node.paths.etcd.glob("*.json")):
        add_a_field(path)
    if name in VOTERS:
        add_a_field(node.paths.disk_counter)
    before = state(node)
    status.collect_status(node.host)
    assert (State(node.host).authority is not None) == (name == SIGNER[release])
    write_again(node.host)
    if (release, name) not in WITHOUT_CERTIFICATES:
        write_certificates_again(node.host)
    store.load_anyway(node.host, alert_records.Alerts, node.paths.alerts)
    store.load_anyway(node.host, clock_skew.HighestTime, node.paths.mesh / "clock.json")
    for program in files.load_credentials(node.host):
        files.make_key(node.host, node.paths.credential_key(program))
    after = state(node)
    assert {path: after[path] for path in before} == before
    assert isinstance(node.files, WatchedFiles)
    opened = {str(path.relative_to(node.root)) for path in node.files.opened}
    unread = before.keys() - opened
    if old := SUPERSEDED.get((release, name)):
        unread -= {f"var/lib/keel/etcd/{old}/{file}" for file in ("cert.pem", "key.pem")}
    assert {path for path in unread if not re.search(UNUSED[release], path)} == set()


def add_a_field(path):
    found = {**json.loads(path.read_text()), "of_another_release": {"kept": True}}
    path.write_text(json.dumps(found, sort_keys=True, separators=(",", ":")))


def write_again(host):
    """Load each file, and save it again with the function that normally writes it."""
    node = store.require(host)
    store.save_trust(host, node.trust)
    store.save_roster(host, node.roster)
    store.save_genesis(host, node.roster.founding.raw)
    settings = net_settings.load(host)
    host.files.write(host.paths.settings, codec.dumps(settings))
    for invite in load_invites(host):
        save_invite(host, invite)
    host.save(host.paths.etcd_cluster, files.load_cluster(host))
    host.save(host.paths.disk_counter, files.load_disk_counter(host))
    host.save(host.paths.reach_hints, address_book.load(host))
    files.save_queue(host, files.load_queue(host))
    host.save(host.paths.learner_log, files.load_learner_log(host))
    host.save(host.paths.bootstrap_log, files.load_bootstrap_log(host))
    ledger = files.load_ledger(host)
    host.files.remove(host.paths.ledger)
    for line in ledger.lines:
        files.append_grant(host, line)


def write_certificates_again(host):
    host.files.write(host.paths.etcd_trust, bundle.encode_bundle(files.load_roots(host)))
    number, authority = files.load_intermediate(host) or pytest.fail("no intermediate")
    host.files.write(host.paths.intermediate(number) / "cert.pem", certs.pem(authority.certificate))
    files.save_leaves(host, files.load_leaves(host) or pytest.fail("no leaves"))


@pytest.mark.simulated_hours
@pytest.mark.parametrize("release", ["d75afd2"])  # the others have no open invite
def test_a_token_of_an_earlier_release_lets_a_new_node_in(world, release):
    resume(world, release)
    inviter = world.loaded("a")
    invite = next(one for one in load_invites(world.host("a")) if one.phase is InvitePhase.UNUSED)
    words = etcd.words(world.host("a"), inviter)
    token = Token(
        mesh=inviter.mesh,
        invite=invite.invite,
        secret=Secret(invite.secret),
        inviter=inviter.key,
        wireguard=inviter.identity.wireguard.public,
        address=inviter.address,
        expires=invite.expires,
        endpoints=(world.net.nodes["a"].endpoint(51820),),
        root=words.root,
    )
    world.node("d")
    world.join("d", token)
    world.settle()
    assert {one.display for one in world.loaded("b").view.members} == {*VOTERS, "d"}


@pytest.mark.parametrize("release", ["35106c84"])
def test_a_pending_removal_is_undone_and_a_removed_member_can_leave(world, release):
    restore(world, release, "d")
    for name in VOTERS:
        world.up(name)
        apply.apply(world.host(name))
    assert not world.host("a").paths.pending_change.exists()
    assert {one.display for one in world.loaded("a").view.members} == set(VOTERS)
    assert warned(status_json(world.host("d"))) == ["node-removed"]
    assert typed(world, "d", "mesh leave --yes")[0] == 0


@pytest.mark.parametrize("release", ["a976c8a3"])
def test_a_create_that_was_killed_before_the_recovery_key_can_be_finished(world, release):
    restore(world, release, "d")
    paths = world.host("d").paths
    genesis = (paths.mesh / "genesis").read_bytes()
    assert typed(world, "d", "mesh create")[0] == 0
    assert (paths.mesh / "genesis").read_bytes() == genesis
    assert paths.first_recovery_key.exists()
    assert not paths.key_due.exists()


@pytest.mark.parametrize("release", WITH_RESTORED_VOTER)
def test_a_disk_that_was_known_to_be_restored_does_not_start_even_alone(world):
    for name in VOTERS:
        world.net.nodes[name].power_off()
    world.up("d")
    apply.apply(world.host("d"))
    assert "d" not in world.etcd.processes
    assert {error.rule for _, error in world.refused} == {"start-restored"}


@pytest.mark.simulated_hours
def test_the_saved_certificates_are_renewed_in_time(world, release):
    resume(world, release)
    for _ in range(3):
        world.net.clock.leap(timedelta(days=12).total_seconds())
        world.timers(rounds=2)
    for name in VOTERS:
        found = status_json(world.host(name))
        assert (found["etcd"]["phase"], warned(found)) == ("voter", [])
        leaves = files.load_leaves(world.host(name))
        assert leaves.number > 1


@pytest.mark.simulated_hours
def test_the_saved_cluster_continues_after_its_certificates_have_expired(world, release):
    world.net.clock.leap(timedelta(days=300).total_seconds())
    resume(world, release)
    # On another machine, etcd waits five minutes for the clone check.
    world.timers(rounds=6)
    for name in VOTERS:
        found = status_json(world.host(name))
        assert (found["etcd"]["phase"], warned(found)) == ("voter", [])


def test_the_time_of_the_last_tend_is_read_in_the_format_of_release_0_1(fresh):
    host = fresh.node("a").host
    host.clock.sleep(86400)
    host.files.make_dir(host.paths.run)
    host.paths.tended.write_text(f'{{"monotonic":{host.clock.monotonic()},"time":"2026"}}')
    assert last_pass.silent_seconds(host) is None
