"""The signer's part in a rotation: `keel mesh etcd rotate-ca` and `replace-ca-now`.

A silent member is waited for until it is removed. Members are asked without the lock, so a step is
taken only if the signing record has not changed meanwhile.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path

from keel.errors import KeelError, PeerError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import health_probe, revocation, signing
from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcd.credentials import gate as credential_gate
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcd.rotation import member, phases
from keel.mesh.etcd.rotation.phases import Action, MemberProgress, RotationPhase, RotationStatus
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcd.signer.record import decide
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RotationAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Algorithm, Authority, generation_of
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.signer import roots, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import ROTATION, Direction, SigningRecord
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.outcome import Plan, Planned, StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.record_types import replace

FAST_RETRY_FOR = timedelta(days=1)  # then every five minutes instead of every few seconds
ROLLBACK = Plan.of(
    (True, "renew", "every member", "the old root signs again, without restarts"),
    (True, "destroy", "the new root's key", "once nobody needs it"),
)


def fetch_status(host: Host, node: Node) -> RotationStatus:
    """The rotation's status. While one is open, this asks every member."""
    signing.require_authority(host)
    record = files.load_signing_record(host)
    if record is None or not _is_open(host, record):
        return RotationStatus(phase=RotationPhase.IDLE, record=record)
    return phases.assess(
        record,
        switched=record.signs == generation_of(roots(record)[0]),
        members=_member_progress(host, node, record),
        programs=credential_gate.pending_programs(host, node, record),
    )


def _is_open(host: Host, record: SigningRecord) -> bool:
    both_trusted = len(record.roots) > 1
    return bool(both_trusted or _retired_keys(host, record) or member.load_summary(host))


def advance(state: State) -> StepResult:
    """The tend's step: take the next automatic step, if it is due."""
    host = state.host
    if state.authority is None:
        host.files.remove(host.paths.rotation_seen)  # this node may have been the signer before
        return nothing("this node is not the signer")
    if state.signing_record is None or not _is_open(host, state.signing_record):
        return nothing(RotationPhase.IDLE.value)
    status = fetch_status(host, state.node)
    record = status.record
    if record is None or status.phase is RotationPhase.IDLE:
        return nothing(status.phase.value)
    names = tuple(sorted({waiting.waiting_for for waiting in status.waiting}))
    summary = phases.RotationSummary(phase=status.phase, since=record.time, waits_for=names)
    store.save_hint(host, host.paths.rotation_seen, summary)
    if status.phase is RotationPhase.SWITCHED:
        return nothing(status.phase.value)
    if status.action is None:
        return waits(*status.waiting, is_open=host.clock.now() - record.time < FAST_RETRY_FOR)
    with state.locked() as current:
        if current.signing_record != record:
            return done("something else was decided meanwhile", is_open=True)
        text = _act(host, current.node, record, status.action)
    signer_record.follow(host)
    return done(text, is_open=status.action is not Action.DESTROY)


def start(
    host: Host, node: Node, *, algorithm: Algorithm | None = None, two_voters: bool = False
) -> None:
    """Make a new root, and have every member trust it beside the old one."""
    record = files.load_signing_record(host)
    plan = preview(host, node, algorithm)
    if len(_etcd_members(host, node)) == 2 and not two_voters:
        raise Refused(
            "rotation-two-voters",
            "etcd has two members, and each restart stops writing for seconds",
            "`keel mesh etcd rotate-ca start --two-voters` when that is fine now",
        )
    host.begin(plan)
    daily.before_change(host)
    with _deciding(host, record) as node:
        old = signing.require_signer(host).certificate
        new = _make_root(host, node, algorithm)
        decide(host, node, signs=generation_of(old), roots=(new.certificate, old))


def preview(host: Host, node: Node, algorithm: Algorithm | None = None) -> Plan:
    """The plan of a rotation. Refuses whatever would stop it halfway."""
    require_ready(State(host, node))
    phase = fetch_status(host, node).phase
    if phase is not RotationPhase.IDLE:
        raise Refused(
            "rotation-open",
            f"a rotation is open: {phase.value}",
            "`keel mesh etcd rotate-ca` shows where it stands, and the next command",
        )
    if files.load_cluster(host).stage is not Stage.FORMED:
        raise Refused(
            "rotation-no-cluster",
            "etcd runs nowhere in this mesh yet",
            "nothing: the root is as old as the mesh, and lasts ten years",
        )
    commit_confirm.refuse_pending(host, "rotation-window")
    listed = _etcd_members(host, node)
    # An older keel, even without etcd, takes a record with an RSA signature for a damaged one.
    affected = node.view.members if algorithm is Algorithm.RSA4096 else listed
    others = [peer for peer in affected if peer.key != node.key]
    if older := [peer for peer in others if not peer.speaks(ROTATION)]:
        raise Refused(
            "rotation-older-keel",
            f"{list_names(older)} runs a keel that knows no second root",
            "upgrade keel there first",
        )
    _refuse_unhealthy(host, node, listed)
    names, number = list_names(listed), _next_generation(host, node)
    return Plan.of(
        (True, "make-root", f"g{number}", "it is trusted beside the old one"),
        (True, "restart", names, "each etcd loads both roots; one at a time, the leader last"),
        (True, "renew", names, "the new root signs every certificate, without restarts"),
        (True, "wait", "the operator", "`keel mesh etcd rotate-ca drop-old` ends the old root"),
        (True, "restart", names, "each etcd loads the new root alone, one at a time"),
    )


def drop_old(host: Host, node: Node) -> None:
    status = _require_open(host, node)
    record = status.record
    if record is None or status.phase is not RotationPhase.SWITCHED or status.waiting:
        reasons = "; ".join(waiting.text for waiting in status.waiting)
        raise Refused(
            "rotation-not-switched",
            f"the old root is still needed: {status.phase.value}{reasons and ': '}{reasons}",
            "`keel mesh etcd rotate-ca` shows when it is time; a member that is gone for good goes"
            " by `keel mesh remove`",
        )
    host.begin(
        (True, "restart", "every member", "each etcd loads the new root alone, one at a time"),
        (True, "destroy", "the old root's key", "there is no way back from then on"),
    )
    with _deciding(host, record) as node:
        new = roots(record)[0]
        decide(host, node, signs=generation_of(new), roots=(new,))


def roll_back(host: Host, node: Node) -> None:
    """Return to the old root. This needs neither the new root's key nor any member's answer."""
    record = files.load_signing_record(host)
    if record is None or record.ed25519 != node.key or len(record.roots) == 1:
        if _require_open(host, node).phase is RotationPhase.DROPPING:
            raise Refused(
                "rotation-dropping",
                "the old root is gone already, and there is no way back to it",
                "let it end; then `keel mesh etcd rotate-ca start` makes another root",
            )
        host.begin(ROLLBACK)  # it is under way, and the tend ends it
        return
    old = roots(record)[-1]
    if files.load_generation(host, generation_of(old)) is None:
        raise Refused(
            "rotation-key-lost",
            "the old root's key is lost, and there is no way back to it",
            "`keel mesh etcd rotate-ca drop-old` once all your programs work",
        )
    signing.refuse_unready(host)
    signer_record.next_epoch(host, node)  # refuses if no epoch is left
    host.begin(ROLLBACK)
    if record.direction is Direction.BACK:
        return
    with _deciding(host, record) as node:
        decide(host, node, signs=generation_of(old), roots=roots(record), direction=Direction.BACK)


def can_roll_back(host: Host, node: Node) -> bool:
    """Return whether `roll_back` would pass its checks."""
    try:
        with suppress(Planned):
            roll_back(replace(host, dry_run=True), node)
    except KeelError:
        return False
    return True


def replace_now(host: Host, node: Node, *, typed: str | None) -> None:
    """Replace the root at once, after a theft or when all certificates have expired. This needs no
    leader and waits for nobody. Repeated before all members followed, it makes no further root."""
    require_ready(State(host, node))
    record = files.load_signing_record(host)
    resumes = record and record.direction is Direction.NOW and _retired_keys(host, record)
    names = list_names(peer for peer in node.view.members if peer.capable)
    number = _next_generation(host, node)
    host.begin(
        (not resumes, "make-root", f"g{number}", "nobody trusts another one any more"),
        (True, "renew", names, "the new root signs every certificate"),
        (True, "restart", names, "all at once: nobody can write for some seconds"),
    )
    if typed != node.name:
        raise Refused(
            "name-not-typed",
            "etcd stops writing for some seconds, and what programs elsewhere hold ends for good",
            f"`keel mesh etcd replace-ca-now --confirm {node.name}` when that is fine now",
        )
    if resumes:
        units.kick_tend(host)
    else:
        with _deciding(host, record) as node:
            root = _make_root(host, node, None)
            # First, while the old CRL still verifies: the new one must keep its entries.
            revocation.issue(host, node, root=root)
            new = root.certificate
            decide(host, node, signs=generation_of(new), roots=(new,), direction=Direction.NOW)


def _require_open(host: Host, node: Node) -> RotationStatus:
    require_ready(State(host, node))
    status = fetch_status(host, node)
    if status.phase is RotationPhase.IDLE:
        raise Refused(
            "rotation-none",
            "no rotation is open",
            "`keel mesh etcd rotate-ca` shows what one would do",
        )
    return status


def require_ready(state: State) -> None:
    if state.authority is None:
        signer = signer_member(state)
        raise Refused(
            "rotation-elsewhere",
            f"{signer.display} is the signer" if signer else "this node is not the signer",
            "type the same command there; `keel mesh etcd status` names it",
        )
    signing.refuse_unready(state.host)
    signer_record.next_epoch(state.host, state.node)  # refuses if no epoch is left


@contextmanager
def _deciding(host: Host, record: SigningRecord | None) -> Iterator[Node]:
    """Hold the lock while the caller replaces `record`, then publish the new one."""
    with store.locked(host):
        if files.load_signing_record(host) != record:
            raise Refused(
                "rotation-changed",
                "another command was faster, or another member signs now",
                "`keel mesh etcd rotate-ca` shows where it stands, and the next command",
            )
        yield store.require(host)
    signer_record.follow(host)
    units.kick_tend(host)


def _act(host: Host, node: Node, record: SigningRecord, action: Action) -> str:
    both = roots(record)
    new, old = generation_of(both[0]), generation_of(both[-1])
    match action:
        case Action.OPEN:
            decide(host, node, signs=old, roots=both, programs=new)
            return "the new root signs programs' certificates from now on"
        case Action.SWITCH:
            decide(host, node, signs=new, roots=both)
            return "the new root signs from now on"
        case Action.FORGET:
            revocation.revoke_generation(host, node, new)
            decide(host, node, signs=old, roots=both[-1:], direction=Direction.BACK)
            return "the old root signs alone again"
        case Action.DESTROY:
            for key in _retired_keys(host, record):
                host.files.remove(key)
            host.files.remove(host.paths.rotation_seen)
            return "the root that went has no key here any more"


def _etcd_members(host: Host, node: Node) -> list[Member]:
    """The list must come from a leader: a stale one could lack a member to wait for."""
    capable = [peer.address for peer in health_probe.capable_others(node)]
    result = member_list.read_list(host, capable)
    if isinstance(result, member_list.NoQuorum):
        raise Refused(
            "rotation-unhealthy",
            "etcd does not say now who its members are",
            "look at `keel mesh etcd status`: it needs a leader",
        )
    listed = result.members
    known = {peer.address: peer for peer in node.view.members}
    strangers = [peer.name or str(peer.address) for peer in listed if peer.address not in known]
    if strangers:
        raise Refused(
            "rotation-stranger",
            f"etcd lists {', '.join(strangers)}, and the mesh does not",
            "`keel mesh etcd tend` takes out who was removed; then the same command again",
        )
    return [known[peer.address] for peer in listed if peer.address is not None]


def _refuse_unhealthy(host: Host, node: Node, listed: list[Member]) -> None:
    others = [peer for peer in listed if peer.key != node.key]
    answers = health_probe.probe(State(host, node), others).items()
    healthy = {
        peer.key for peer, answer in answers if answer.sees_leader and not answer.window_open
    }
    own = local_status.status(host)
    if own is not None and own.leader and not own.errors:
        healthy.add(node.key)
    if unhealthy := [peer for peer in listed if peer.key not in healthy]:
        raise Refused(
            "rotation-unhealthy",
            f"not every member of etcd serves without an alarm: {list_names(unhealthy)}",
            "look at `keel mesh etcd status`; `keel mesh remove` a member that is gone for good",
        )


def _member_progress(host: Host, node: Node, record: SigningRecord) -> MemberProgress:
    """Ask each member of etcd whether its running etcd matches the record."""
    try:
        listed = _etcd_members(host, node)
    except Refused as error:
        waiting = Waiting(what=member.WHAT, waiting_for="etcd's member list", why=error.summary())
        return MemberProgress(lagging=(waiting,))
    others = [peer for peer in listed if peer.key != node.key]
    asks = {peer: Ask() for peer in others if peer.speaks(ROTATION)}
    replies = rpc.call_all(
        host, node, asks, ROTATION, RotationAnswer, timeout_seconds=PROBE_SECONDS
    )

    def reason(peer: Member) -> str | None:
        reply = replies.get(peer)
        if isinstance(reply, KeelError):
            return reply.text
        if reply is None and peer.key != node.key:
            return f"keel on {peer.display} is too old for a rotation, and must be upgraded"
        report = member.verify_progress(host, node) if reply is None else reply.body
        if report.epoch != record.epoch:
            return f"{peer.display} has not finished this phase yet"
        return report.why

    lagging = tuple(
        Waiting(what=member.WHAT, waiting_for=peer.display, why=why)
        for peer in sorted(listed, key=lambda peer: peer.display)
        if (why := reason(peer)) is not None
    )
    offline = frozenset(
        peer.display
        for peer, reply in replies.items()
        if isinstance(reply, PeerError) and reply.reason in ("timeout", "unreachable")
    )
    return MemberProgress(total=len(listed), lagging=lagging, offline=offline)


def _next_generation(host: Host, node: Node) -> int:
    """Above every root on this disk or in this node's records: a number is never reused."""
    own = [record for record in node.roster.bodies(SigningRecord) if record.ed25519 == node.key]
    published = [generation_of(root) for record in own for root in roots(record)]
    return 1 + max(1, *published, *_generations_on_disk(host))


def _make_root(host: Host, node: Node, algorithm: Algorithm | None) -> Authority:
    """Make the next root, by default with the current key type. Hold the lock."""
    current = signing.require_signer(host).certificate
    kind = algorithm or certs.algorithm_of(current)
    return signing.make_generation(host, node, _next_generation(host, node), kind)


def _retired_keys(host: Host, record: SigningRecord) -> list[Path]:
    """The key files of roots that the record does not name."""
    retired = _generations_on_disk(host) - set(map(certs.generation_of, roots(record)))
    paths = [host.paths.generation(number) / "root.key" for number in sorted(retired)]
    return [path for path in paths if host.files.exists(path)]


def _generations_on_disk(host: Host) -> set[int]:
    names = host.files.names(host.paths.roots)
    return {int(name[1:]) for name in names if name.startswith("g") and name[1:].isdigit()}
