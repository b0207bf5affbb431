"""One mesh goes through every operation while a client writes, so each operation meets a past.

The previous release creates the mesh, with a recovery key and encrypted copies. The first step
upgrades keel. From the second step on, every member is a server with a past (netns.steps.past). The
lab's seed chooses the order of the other steps, and the members that they concern:
`netns/check long_life --seed N`.

After each step, no member has a warning, the program on each member writes with its credentials, no
acknowledged write is lost, and a new encrypted copy restores on another member.
"""

from __future__ import annotations

import json
import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import Any

from netns.images import image
from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, past, rekeying, releases, replacing
from netns.steps.leaders import leader_of
from netns.steps.repository import APT_SECONDS
from netns.steps.writer import Writer

NAME = "long_life"
LINK = "1ms,0ms,0%"
FAMILY = "ipv4"
IMAGE = "released"
LAYERS = ("newer", "past")
MEMBERS = 8  # Three founders, one that joins, one replacement, and up to three more replacements.

FOUNDERS = names(3)
SPARES = names(MEMBERS)[len(FOUNDERS) :]
COPIES = "/srv/copies"
BACKUP = f"backup:\n  copies:\n    - {{type: directory, path: {COPIES}}}\n"
AGE_HEADER = b"age-encryption.org/v1\n"
BROUGHT_COPY = "/root/copy.age"
NEWER_ETCD = "/srv/newer"
LOSE_DATA = "systemctl stop etcd.service; rm -r /var/lib/keel-etcd/data/member"

Keys = Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """An encrypted copy that is kept outside the mesh, and the keys that etcd had at that time."""

    name: str
    content: bytes
    keys: Keys


@dataclass(slots=True, kw_only=True)
class Life:
    """The mesh, and what its operator keeps outside it."""

    lab: Lab
    report: Report
    chance: random.Random
    recovery_key: str
    home: Name
    """The member through which the client writes. That member never dies."""
    writer: Writer
    machines: dict[Name, Name]
    """The appliance of each member, by the member's name."""
    spares: list[Name]
    """The appliances that have never been members. They are off."""
    copies: list[Copy] = field(default_factory=list)

    @property
    def appliances(self) -> list[Name]:
        return list(self.machines.values())

    @property
    def mortals(self) -> list[Name]:
        return [member for member in self.machines if member != self.home]


def run(lab: Lab, report: Report) -> None:
    seed = lab.state().seed
    chance = random.Random(seed)
    steps = [upgrade_keel, administer, *chance.sample(SHUFFLED, len(SHUFFLED))]
    report.note(f"seed {seed}: {', '.join(step.__name__ for step in steps)}")
    life = found_mesh(lab, report, chance)
    check(life)
    for number, step in enumerate(steps, 1):
        report.note(f"== step {number} of {len(steps)}: {step.__name__}")
        life.writer = start_writer(lab, life.home)
        step(life)
        check(life)


def found_mesh(lab: Lab, report: Report, chance: random.Random) -> Life:
    lab.kill(*SPARES)
    for name in FOUNDERS:
        configure_copies(lab, name)
    founder, *others = FOUNDERS
    mesh.create(lab, founder)
    key = replacing.create_key(lab, founder, report.note)
    for name in others:
        mesh.join(lab, name, mesh.invite(lab, founder))
    etcdcluster.wait_for_voters(lab, FOUNDERS)
    for name in FOUNDERS:
        replacing.provide(lab, name, replacing.SURVIVING_PROGRAM)
    home = chance.choice(FOUNDERS)
    return Life(
        lab=lab,
        report=report,
        chance=chance,
        recovery_key=key,
        home=home,
        writer=start_writer(lab, home),
        machines={name: name for name in FOUNDERS},
        spares=list(SPARES),
    )


# --- The steps


def upgrade_keel(life: Life) -> None:
    for name in life.chance.sample(life.appliances, len(life.appliances)):
        releases.upgrade(life.lab, life.report, name)


def administer(life: Life) -> None:
    life.writer.judge(life.report, life.appliances)  # The writer's machine reboots too.
    for name in life.appliances:
        past.give(life.lab, name)
    life.lab.start(*life.appliances)
    life.writer = start_writer(life.lab, life.home)


def join(life: Life) -> None:
    inviter = life.chance.choice(life.appliances)
    add_machines(life, {life.spares[0]: mesh.invite(life.lab, inviter)})


def rotate_key(life: Life) -> None:
    name = life.chance.choice(life.appliances)
    with rekeying.new_key(life.lab, life.report, name, life.appliances):
        life.lab.exec(name, rekeying.ROTATE)


def rotate_root(life: Life) -> None:
    name = life.machines[signer(life, life.home)]
    for step, phase in (("start", "switched"), ("drop-old", "idle")):
        found = etcdcluster.rotate(life.lab, name, step, "--follow")
        life.report.expect(found["phase"] == phase, f"rotate-ca {step} on {name}: {found['phase']}")


def replace_root_now(life: Life) -> None:
    member = signer(life, life.home)
    name = life.machines[member]
    found = keel_etcd(life.lab, name, "replace-ca-now", "--confirm", member, "--follow")
    life.report.expect(found["phase"] == "idle", f"replace-ca-now on {name}: {found['phase']}")


def move_signer(life: Life) -> None:
    old = signer(life, life.home)
    new = life.chance.choice([member for member in life.machines if member != old])
    keel_etcd(life.lab, life.machines[old], "signer", "move", new)
    life.report.expect(signer(life, life.machines[new]) == new, f"{new} signs instead of {old}")


def lose_data(life: Life) -> None:
    name = life.machines[life.chance.choice(life.mortals)]
    life.lab.exec(name, etcdcluster.without_passes("sh", "-euc", LOSE_DATA))
    life.lab.exec(name, ["keel", "mesh", "etcd", "recover"])
    life.report.note(f"{name} has lost etcd's data, and has asked for a new place in the cluster")


def replace_one(life: Life) -> None:
    replace(life, [life.chance.choice(life.mortals)])


def replace_most(life: Life) -> None:
    before = etcdcluster.cluster(life.lab, life.home).identity
    replace(life, life.chance.sample(life.mortals, len(life.machines) // 2 + 1))
    after = etcdcluster.cluster(life.lab, life.home).identity
    life.report.expect(after != before, f"the cluster {before} was reset, and is now {after}")


def upgrade_etcd(life: Life) -> None:
    """Machines that join later still have the older etcd."""
    lab = life.lab
    packages = image.layer("newer") / "repo"
    files = [f"{NEWER_ETCD}/{deb.name}" for deb in packages.glob("*.deb")]
    leader = leader_of(lab, life.appliances)
    for name in (*(one for one in life.appliances if one != leader), leader):
        old = etcd_version(lab, name)
        lab.put_tree(name, packages, NEWER_ETCD)
        lab.exec(name, ["keel", "mesh", "etcd", "upgrade", *files], timeout=APT_SECONDS)
        new = etcd_version(lab, name)
        life.report.expect(new != old, f"{name} runs etcd {new} instead of {old}")


def restore_oldest(life: Life) -> None:
    """Go back to the copy that the previous release wrote, and undo that restore."""
    name = life.chance.choice(life.appliances)
    life.writer.judge(life.report, [name])  # The manual says to stop the programs that write.
    newest = etcdcluster.get_all(life.lab, name)
    undo = restore(life, name, life.copies[0])["before"]
    keel_etcd(life.lab, name, "restore", undo)
    is_undone = etcdcluster.get_all(life.lab, life.home) == newest
    life.report.expect(is_undone, f"{name} has undone the restore, with {len(newest)} keys")
    life.writer = start_writer(life.lab, life.home)


SHUFFLED = (
    join,
    rotate_key,
    rotate_root,
    replace_root_now,
    move_signer,
    lose_data,
    replace_one,
    replace_most,
    upgrade_etcd,
    restore_oldest,
)


# --- The checks after each step


def check(life: Life) -> None:
    """The writer is stopped before the restore, which would delete its newest keys."""
    lab, report, writer = life.lab, life.report, life.writer
    replacing.expect_whole(lab, report, life.machines)
    for name in life.appliances:
        replacing.expect_program_works(lab, report, name)
    replacing.wait_for_a_write(lab, writer)
    report.note(f"longest pause in writing: {writer.longest_pause():.1f} s")
    writer.judge(report, life.appliances)
    if life.copies:
        expect_kept(life, life.copies[-1].keys)
    expect_new_copy_restores(life)


def expect_kept(life: Life, earlier: Keys) -> None:
    for name in life.appliances:
        found = etcdcluster.get_all(life.lab, name)
        lost = [key for key, value in earlier.items() if found.get(key) != value]
        life.report.expect(not lost, f"{name} has the {len(earlier)} earlier keys; lost: {lost}")


def expect_new_copy_restores(life: Life) -> None:
    source, target = life.chance.sample(life.appliances, 2)
    copy = take_copy(life, source)
    life.copies.append(copy)
    deleted, *_, changed = sorted(copy.keys)
    for mistake in (("del", deleted), ("put", changed, "mistake"), ("put", "mistake", "made")):
        etcdcluster.query(life.lab, source, *mistake)
    restore(life, target, copy)


# --- The operator's work


def start_writer(lab: Lab, name: Name) -> Writer:
    writer = Writer(lab, name)
    replacing.wait_for_a_write(lab, writer)
    return writer


def configure_copies(lab: Lab, name: Name) -> None:
    """The spec names no recipient, so the copies are encrypted to the recovery key."""
    lab.exec(name, ["sh", "-euc", f"mkdir {COPIES}; cat >>/etc/keel/spec.yaml"], input=BACKUP)


def add_machines(life: Life, tokens: Mapping[Name, str]) -> None:
    """Join a spare appliance with each token, which is given by the new member's name."""
    lab = life.lab
    added = {member: life.spares.pop(0) for member in tokens}
    for name in added.values():
        past.give(lab, name)
    lab.start(*added.values())
    for member, name in added.items():
        releases.install(lab, name)
        configure_copies(lab, name)
        mesh.join(lab, name, tokens[member])
        life.report.note(f"{name} has joined as {member}")
    life.machines |= added
    etcdcluster.wait_for_voters(lab, life.appliances)
    for name in added.values():
        replacing.provide(lab, name, replacing.SURVIVING_PROGRAM)


def replace(life: Life, dead: Sequence[Name]) -> None:
    """Cut the power of these members, and replace them on one of the survivors."""
    lab = life.lab
    survivor = life.chance.choice([life.machines[one] for one in life.machines if one not in dead])
    typed = [name_or_address(life, member) for member in dead]
    life.report.note(f"{signer(life, survivor)} is the signer, and {', '.join(dead)} will die")
    lab.kill(*(life.machines[member] for member in dead))
    replacing.bring_key(lab, survivor, life.recovery_key)
    tokens = replacing.replace(lab, survivor, dead, life.report.note, typed=typed)
    lab.exec(survivor, ["rm", replacing.KEY_FILE])
    add_machines(life, tokens)


def take_copy(life: Life, name: Name) -> Copy:
    keys = etcdcluster.get_all(life.lab, name)
    taken = PurePath(keel_etcd(life.lab, name, "backup", "now")["path"]).stem
    directory = life.lab.machine(name).disk / "root" / COPIES.lstrip("/")
    (path,) = directory.glob(f"*-{taken}.*")
    content = path.read_bytes()
    life.report.expect(content.startswith(AGE_HEADER), f"{name} has encrypted {path.name}")
    return Copy(name=path.name, content=content, keys=keys)


def restore(life: Life, name: Name, copy: Copy) -> Any:
    """Restore a copy that differs from the cluster, and return the command's JSON document."""
    lab = life.lab
    before = etcdcluster.get_all(lab, life.home)
    lab.put(name, BROUGHT_COPY, copy.content, mode=0o600)
    replacing.bring_key(lab, name, life.recovery_key)
    document = keel_etcd(lab, name, "restore", BROUGHT_COPY, "--key", replacing.KEY_FILE)
    lab.exec(name, ["rm", BROUGHT_COPY, replacing.KEY_FILE])
    is_restored = before != copy.keys == etcdcluster.get_all(lab, life.home)
    life.report.expect(is_restored, f"{name} has restored the {len(copy.keys)} keys of {copy.name}")
    return document


def signer(life: Life, name: Name) -> Name:
    """Return the member that this appliance knows as the signer."""
    return Name(keel_etcd(life.lab, name, "signer")["signer"])


def name_or_address(life: Life, member: Name) -> str:
    """For a day after a replacement, `keel mesh replace NAME` may still mean the old machine."""
    name = life.machines[member]
    return member if name == member else etcdcluster.address(life.lab, name)


def etcd_version(lab: Lab, name: Name) -> str:
    return str(etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]["version"])


def keel_etcd(lab: Lab, name: Name, *words: str) -> Any:
    """Run a command of `keel mesh etcd`, and return its JSON document."""
    return json.loads(lab.exec(name, ["keel", "mesh", "etcd", *words, "--json"]).stdout)
