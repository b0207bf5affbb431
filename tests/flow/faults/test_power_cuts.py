"""A power cut at every disk operation of a create, a join, a bootstrap, a recovery and a reset.

The disk operations of each flow are recorded once. Every prefix of that trace is turned into the
disk that a power cut would leave. Each such disk must be readable, and must have at least the state
of the disk before it. So a node never mistakes itself for a new node. The kill tests show that the
next run continues from there.
"""

import base64
from dataclasses import dataclass, fields

import pytest

from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase
from keel.mesh.node import store
from keel.places.paths import Paths
from keel.system.files import DurableFiles
from keel.values.record_types import replace
from keel.values.types import Secret
from tests.fakes.disk import DiskModel, Unsynced, power_cuts
from tests.flow.faults.kill import tolerate
from tests.flow.faults.kill_kit import STORIES

pytestmark = pytest.mark.simulated_hours

ADVANCE = {
    InvitePhase.UNUSED: 0,
    InvitePhase.CLAIMED: 1,
    InvitePhase.SPENT: 2,
    InvitePhase.EXPIRED: 2,
    InvitePhase.CANCELLED: 2,
}
STAGES = {Stage.IDLE: 0, Stage.STARTING: 1, Stage.FORMED: 2}
NEW_ATTEMPTS = {
    "replacement, the member": {"stage"},
    "reset, the signer alone": {"stage", "formation"},
}
"""These flows give up the node's place in a cluster, and so replace these fields."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Knows:
    """The state that is stored on a node's disk. Every field may only grow."""

    keys: frozenset[bytes]
    member: bool
    records: frozenset[tuple[str, str]]
    invites: int
    stage: int
    formation: frozenset[str]
    epoch: int
    roots: frozenset[bytes]
    granted: int
    leaves: int
    grants: int
    is_signer: bool
    lived: int

    def lost(self, later):
        """Return the names of the fields that have shrunk in `later`."""
        return [one.name for one in fields(self) if not _grew(self, later, one.name)]


def _grew(before, after, name):
    was, now = getattr(before, name), getattr(after, name)
    return was <= now


def knows(host):
    """Read the state as the commands do. Raises StateCorrupt if a file is damaged."""
    node = store.load(host)
    records = node.roster.entries if node else {}
    invites = load_invites(host)
    cluster = files.load_cluster(host)
    record = save_received.current_record(State(host))
    files.load_queue(host)
    files.load_failures(host)
    files.load_crl(host)
    files.load_statement_envelope(host)
    files.load_bootstrap_log(host)
    leaves = files.load_leaves(host)
    granted = files.load_intermediate(host)
    return Knows(
        keys=frozenset(_keys(host)),
        member=node is not None,
        records=frozenset((one.kind, one.signer) for one in records.values()),
        invites=sum(ADVANCE[one.phase] for one in invites),
        stage=STAGES[cluster.stage],
        formation=frozenset({str(cluster.formation)} if cluster.formation else ()),
        epoch=record.epoch if record else 0,
        roots=frozenset(certs.der(one) for one in files.load_roots(host)),
        granted=granted[0] if granted else 0,
        leaves=leaves.number if leaves else 0,
        grants=len(files.load_ledger(host).lines),
        is_signer=State(host).authority is not None,
        lived=files.load_disk_counter(host).counter,
    )


def _keys(host):
    """The node's signing key, also while its join is under way."""
    places = [host.paths.mesh]
    places += [host.paths.pending_joins / n for n in host.files.names(host.paths.pending_joins)]
    found = [host.files.read(place / "signing.key") for place in places]
    return [Secret(base64.b64decode(raw)).reveal() for raw in found if raw]


@pytest.mark.parametrize("unsynced", [Unsynced.DROPPED, Unsynced.NAMES_KEPT], ids=lambda u: u.name)
@pytest.mark.parametrize(
    "name",
    [
        "create",
        "join, the joiner",
        "join, the inviter",
        "bootstrap, the joiner",
        "bootstrap, the signer",
        "bootstrap, the other",
        "learner, the joiner",
        *NEW_ATTEMPTS,
    ],
)
def test_a_power_cut_at_any_point_loses_no_stored_state(tmp_path, name, unsynced):
    story = STORIES[name]
    world = story.arrange(tmp_path / "disks")
    victim = world.net.nodes[story.victim]
    before, began = DiskModel(victim.root), len(victim.disk.trace)
    tolerate(lambda: story.act(world))
    trace = victim.disk.trace[began:]
    last: dict[str, bytes | None] = {}
    known: Knows | None = None
    images = 0
    for done, model in power_cuts(before, trace):
        image = model.image(unsynced)
        if image == last:
            continue
        last, images = image, images + 1
        place = model.write_image(tmp_path / f"image{done}", unsynced)
        now = knows(replace(victim.host, paths=Paths(place), files=DurableFiles()))
        lost = set(known.lost(now) if known else ()) - NEW_ATTEMPTS.get(name, set())
        assert not lost, f"{done}: after {trace[done - 1]}"
        known = now
    assert known == knows(victim.host)
    assert images >= 8
