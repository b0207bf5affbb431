"""The signer's part in a rotation: `keel mesh etcd rotate-ca` and `replace-ca-now`.

keel.mesh.etcd.rotation.phases decides when each automatic step is due.

Invariants:
* Each step that changes trust is one new signing record. The phase is derived from that record, so
  any later pass continues an interrupted rotation.
* (O1) The signer asks the members without holding the lock. So it takes a step only if the signing
  record has not changed since.
* (O2) The members to wait for come from a member list that etcd's quorum confirms. A member that is
  offline is awaited until it is removed.
* (O3) `rotate-ca` drops the old root only when no member and no program needs that root.
  `replace-ca-now` drops the old root at once.
* `replace-ca-now` ends the programs' certificates too, whose renewal needs a confirmed clock.
* A signer never uses the number of one of its roots again, not even after a rollback.
* A rollback revokes all certificates of the new root before the record stops naming that root.
* `replace-ca-now` signs a CRL with the new root before it writes the record. The old CRL can only
  be verified until then, and its entries must not be lost.
* (O4) In a mesh with a recovery key, a new root signs only after another member has stored the
  root's key (keel.mesh.etcd.rotation.root_escrow). `replace-ca-now` waits for that only briefly.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path

from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import health_probe, revocation, signing
from keel.mesh.etcd.cluster import bootstrap, member_list
from keel.mesh.etcd.credentials import gate as credential_gate, restarts, validity
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcd.rotation import member, phases, root_escrow
from keel.mesh.etcd.rotation.phases import Action, MemberProgress, RotationPhase, RotationStatus
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcd.signer.record import decide
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RotationAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Algorithm, Authority, generation_of
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.signer import roots
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import commands
from keel.mesh.membership.members import Member, list_names
from keel.mesh.membership.records import ROTATION, Direction, SigningRecord
from keel.mesh.node import clock_check, store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import KeelError, PeerError, Refused
from keel.results.outcome import Plan, Planned, StepResult, Waiting, done, nothing, waits
from keel.results.remedy import Case, Remedy, run, when
from keel.values.record_types import replace

FAST_RETRY_FOR = timedelta(days=1)  # after that, retries come every five minutes, not seconds
RESUMES_FOR = timedelta(minutes=10)
"""Later, `replace-ca-now` creates another root, although an offline member has not followed."""
ROLLBACK = Plan.of(
    (True, "renew", "every member", "sign all certificates with the old root, without restarts"),
    (True, "destroy", "the new root's key", "remove the new root's key when nothing needs it"),
)
SEE_STATE = "run `keel mesh etcd rotate-ca` to see the state of the rotation and the next step"
NO_ROTATION = "no rotation is in progress"


def fetch_status(host: Host, node: Node) -> RotationStatus:
    """Return the rotation's status. While a rotation is open, this asks every member of etcd."""
    signing.require_authority(host)
    record = files.load_signing_record(host)
    if record is None or not is_open(host, record):
        return RotationStatus(phase=RotationPhase.IDLE, record=record)
    return phases.assess(
        record,
        switched=record.signs == generation_of(roots(record)[0]),
        members=_member_progress(host, node, record),
        programs=credential_gate.pending_programs(host, node, record),
        copy=root_escrow.until_copied(State(host, node)),
    )


def is_open(host: Host, record: SigningRecord) -> bool:
    both_trusted = len(record.roots) > 1
    return bool(both_trusted or _retired_keys(host, record) or member.load_summary(host))


def advance(state: State) -> StepResult:
    """Take the next automatic step, if that step is due. This is a step of the tend."""
    host = state.host
    if state.authority is None:
        host.files.remove(host.paths.rotation_seen)  # this node may have been the signer before
        return nothing("this node is not the signer")
    if state.signing_record is None or not is_open(host, state.signing_record):
        return nothing(NO_ROTATION)
    status = fetch_status(host, state.node)
    record = status.record
    if record is None or status.phase is RotationPhase.IDLE:
        return nothing(NO_ROTATION)
    summary = phases.RotationSummary(
        phase=status.phase, since=record.time, waits_for=(*status.waits_for, *status.exporters)
    )
    store.save_optional(host, host.paths.rotation_seen, summary)
    if status.phase is RotationPhase.SWITCHED:
        return nothing("the new root signs, and the old root is still trusted")
    if status.action is None:
        return waits(*status.waiting, is_open=host.clock.now() - record.time < FAST_RETRY_FOR)
    with state.locked() as current:
        if current.signing_record != record:
            return done("skipped a step, because the signing record has just changed", is_open=True)
        text = _act(host, current.node, record, status.action)
    signer_record.follow(host)
    return done(text, is_open=status.action is not Action.DESTROY)


def start(
    host: Host, node: Node, *, algorithm: Algorithm | None = None, two_voters: bool = False
) -> None:
    """Create a new root, and have every member trust it beside the old root."""
    record = files.load_signing_record(host)
    plan = preview(host, node)
    if len(_etcd_members(host, node)) == 2 and not two_voters:
        raise Refused(
            "rotation-two-voters",
            "etcd has only two members, so each restart blocks writes for some seconds",
            "to accept that, run `keel mesh etcd rotate-ca start --two-voters`",
        )
    host.begin(plan)
    for warning in restarts.warnings(host, node):
        host.console.say(warning)
    daily.before_change(host)
    with _deciding(host, record) as node:
        old = signing.require_signer(host).certificate
        new = _make_root(host, node, algorithm)
        decide(host, node, signs=generation_of(old), roots=(new.certificate, old))


def preview(host: Host, node: Node) -> Plan:
    """Return the plan of a rotation. Refuse if something would stop the rotation halfway."""
    require_ready(State(host, node))
    phase = fetch_status(host, node).phase
    if phase is not RotationPhase.IDLE:
        raise Refused(
            "rotation-open",
            f"a rotation is already in progress, in phase {phase.value}",
            SEE_STATE,
        )
    if files.load_cluster(host).stage is not Stage.FORMED:
        raise Refused(
            "rotation-no-cluster",
            "cannot start a rotation: this node is not a member of an etcd cluster yet",
            "try again when `keel mesh etcd status` shows this node in the cluster",
        )
    commit_confirm.refuse_pending(host, "rotation-window")
    listed = _etcd_members(host, node)
    _refuse_unhealthy(host, node, listed)
    names = list_names(listed)
    root = f"g{_next_root_number(host, node)}"
    restart = f"restart etcd on {names}, one member at a time"
    return Plan.of(
        (True, "make-root", root, f"create root {root}"),
        (True, "restart", names, f"{restart}, to trust both roots"),
        (True, "renew", names, f"sign all certificates with root {root}, without restarts"),
        restarts.plan(host, node),
        (True, "wait", "the operator", "wait for you to run `keel mesh etcd rotate-ca drop-old`"),
        (True, "restart", names, f"{restart}, to trust only root {root}"),
    )


def drop_old(host: Host, node: Node, confirm: Callable[[], None] = lambda: None) -> None:
    """Stop trusting the old root (O3). `confirm` runs after the checks, and may refuse."""
    status = _require_open(host, node)
    record = status.record
    if record is None or status.phase is not RotationPhase.SWITCHED or status.waiting:
        names = status.waits_for
        awaited = ", ".join(names)
        detail = f", and is waiting for {awaited}" if awaited else ""
        raise Refused(
            "rotation-not-switched",
            f"cannot drop the old root: the rotation is in phase {status.phase.value}{detail}",
            Remedy.of(
                SEE_STATE,
                _remove_if_lost(host, node, [m for m in node.view.members if m.display in names]),
            ),
        )
    confirm()
    restart = "restart etcd on one member at a time, to trust only the new root"
    host.begin(
        (True, "restart", "every member", restart),
        (True, "destroy", "the old root's key", "remove the old root's key permanently"),
    )
    with _deciding(host, record) as node:
        new = roots(record)[0]
        decide(host, node, signs=generation_of(new), roots=(new,))


def roll_back(host: Host, node: Node) -> None:
    """Return to the old root. This needs neither the new root's key nor an answer from a member."""
    record = files.load_signing_record(host)
    if record is None or record.ed25519 != node.key or len(record.roots) == 1:
        if _require_open(host, node).phase is RotationPhase.DROPPING:
            raise Refused(
                "rotation-dropping",
                "cannot roll back: the old root has already been dropped",
                "let the rotation finish. To get another root, then run"
                " `keel mesh etcd rotate-ca start`",
            )
        host.begin(ROLLBACK)  # A rollback is in its last step, which the tend takes.
        return
    old = roots(record)[-1]
    if files.load_generation(host, generation_of(old)) is None:
        raise Refused(
            "rotation-key-lost",
            "cannot roll back: the old root's key is lost",
            "finish the rotation instead. Run `keel mesh etcd rotate-ca` to see the next step",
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


def replace_now(
    host: Host, node: Node, *, typed: str | None, copy_key: Callable[[int], None] | None = None
) -> tuple[validity.Exported, ...]:
    """Replace the root at once, after a theft or when all certificates have expired.

    This needs no leader and no answer from a member. If the command is repeated soon, and before
    all members have followed, it creates no further root. `typed` is the name that the operator
    gave as confirmation. `copy_key` gets the new root's number before the root is published (O4).
    Returns the certificates that the operator must create again.
    """
    require_ready(State(host, node))
    clock_check.refuse_unconfirmed_clock(host)
    record = files.load_signing_record(host)
    resumes = record is not None and _was_just_replaced(host, node, record)
    names = list_names(peer for peer in node.view.members if peer.capable)
    name = f"g{_next_root_number(host, node)}"
    restart = f"restart etcd on {names} at the same time, which blocks writes for some seconds"
    ending = validity.exported(host, node, except_root=record.signs if record and resumes else None)
    for warning in () if resumes else (*validity.warnings(ending), *restarts.warnings(host, node)):
        host.console.say(warning)
    host.begin(
        (not resumes, "make-root", name, f"create root {name}, and stop trusting every other root"),
        (True, "renew", names, "sign all certificates with the new root"),
        (True, "restart", names, restart),
    )
    if typed != node.name:
        raise Refused(
            "name-not-typed",
            "this command needs confirmation. Writes to etcd will fail for some seconds, and all"
            " certificates that were created with --out will stop working",
            f"to confirm, run `keel mesh etcd replace-ca-now --confirm {node.name}`",
        )
    if resumes:
        units.trigger_tend(host)
        return ending
    with store.locked_node(host) as node:
        root = _make_root(host, node, None)
    new = root.certificate
    if copy_key is not None:
        copy_key(generation_of(new))
    # A rotation may have taken a step during the wait, so the record is read again.
    with _deciding(host, files.load_signing_record(host)) as node:
        signing.require_signer(host)
        # The old CRL can be verified only until the record is written.
        revocation.issue(host, node, root=root)
        decide(host, node, signs=generation_of(new), roots=(new,), direction=Direction.NOW)
    _announce(host, node)
    return ending


def _announce(host: Host, before: Node) -> None:
    """Send the new records beside the sync. A member that misses them prolongs the outage."""
    node = store.require(host)
    new = node.roster.entries.keys() - before.roster.entries.keys()
    records = tuple(node.roster.raws[record] for record in sorted(new))
    members = health_probe.capable_others(node)
    broadcast.push_records(host, node, members, records, timeout_seconds=PROBE_SECONDS)


def _was_just_replaced(host: Host, node: Node, record: SigningRecord) -> bool:
    """A new signer repeats the old signer's root in a new record. That root may be stolen."""
    naming = (one for one in node.roster.bodies(SigningRecord) if record.roots[0] in one.roots)
    if any(one.ed25519 != node.key for one in naming):
        return False
    is_recent = abs(host.clock.now() - record.time) < RESUMES_FOR
    return record.direction is Direction.NOW and is_recent and bool(_retired_keys(host, record))


def _require_open(host: Host, node: Node) -> RotationStatus:
    require_ready(State(host, node))
    status = fetch_status(host, node)
    if status.phase is RotationPhase.IDLE:
        raise Refused(
            "rotation-none",
            NO_ROTATION,
            "run `keel mesh etcd rotate-ca` to see what a rotation would do",
        )
    return status


def require_ready(state: State) -> None:
    """Refuse unless this node is the signer, and can sign a new record now."""
    if state.authority is None:
        refusal = signing.not_signing(state)
        raise Refused("rotation-elsewhere", refusal.summary(), refusal.advice)
    signing.refuse_unready(state.host)
    signer_record.next_epoch(state.host, state.node)  # refuses if no epoch is left


@contextmanager
def _deciding(host: Host, record: SigningRecord | None) -> Iterator[Node]:
    """Hold the lock while the caller replaces `record` (O1), then publish the new record."""
    with store.locked(host):
        if files.load_signing_record(host) != record:
            raise Refused(
                "rotation-changed",
                "the state of the rotation or the signer changed while this command was running",
                SEE_STATE,
            )
        yield store.require(host)
    signer_record.follow(host)
    units.trigger_tend(host)


def _act(host: Host, node: Node, record: SigningRecord, action: Action) -> str:
    both = roots(record)
    new, old = generation_of(both[0]), generation_of(both[-1])
    match action:
        case Action.OPEN | Action.SWITCH if files.load_generation(host, new) is None:
            decide(host, node, signs=old, roots=both, direction=Direction.BACK)
            return f"began a rollback, because this disk lacks the key of root g{new}"
        case Action.OPEN:
            decide(host, node, signs=old, roots=both, programs=new)
            return f"started to sign the certificates of programs with root g{new}"
        case Action.SWITCH:
            decide(host, node, signs=new, roots=both)
            return f"started to sign all certificates with root g{new}"
        case Action.FORGET:
            revocation.revoke_generation(host, node, new)
            decide(host, node, signs=old, roots=both[-1:], direction=Direction.BACK)
            return f"revoked the certificates of root g{new}, and stopped trusting that root"
        case Action.DESTROY:
            for key in _retired_keys(host, record):
                host.files.remove(key)
            host.files.remove(host.paths.rotation_seen)
            return "finished, and kept no key of a retired root"


def _etcd_members(host: Host, node: Node) -> list[Member]:
    """Return etcd's members. An outdated list could lack a member to wait for (O2)."""
    capable = [peer.address for peer in health_probe.capable_others(node)]
    result = member_list.read_list(host, capable)
    if isinstance(result, member_list.NoQuorum):
        raise Refused(
            rule_names.ROTATION_UNHEALTHY,
            "cannot read the member list of etcd",
            "check in `keel mesh etcd status` that etcd has a leader, then try again",
        )
    listed = result.members
    known = {peer.address: peer for peer in node.view.members}
    strangers = [peer.name or str(peer.address) for peer in listed if peer.address not in known]
    if strangers:
        raise Refused(
            "rotation-stranger",
            f"etcd has a member that is not in the mesh: {', '.join(strangers)}",
            "run `keel mesh etcd tend`, which removes former members of the mesh from etcd. Then"
            " try again",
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
            rule_names.ROTATION_UNHEALTHY,
            f"cannot start a rotation because of {list_names(unhealthy)}. Every member of etcd must"
            " be online, see a leader, and have no alarm and no pending network change",
            Remedy.of("check `keel mesh etcd status`", _remove_if_lost(host, node, unhealthy)),
        )


def _remove_if_lost(host: Host, node: Node, awaited: list[Member]) -> Remedy:
    """A member that responds is not lost, whatever is wrong with its etcd."""
    others = [peer for peer in awaited if peer.key != node.key]
    responding = broadcast.answered(broadcast.ping(host, node, others))
    removals = (
        when(Case.LOST, [peer.display], run(commands.remove(node.view, peer.key)))
        for peer in others
        if peer not in responding
    )
    return Remedy.of(*removals)


def _member_progress(host: Host, node: Node, record: SigningRecord) -> MemberProgress:
    """Ask each member of etcd whether its running etcd matches the record."""
    if len(record.roots) == 1 and bootstrap.has_never_begun(host):
        return MemberProgress()
    try:
        listed = _etcd_members(host, node)
    except Refused as error:
        cause = error.summary()
        if record.direction is Direction.NOW and error.rule == rule_names.ROTATION_UNHEALTHY:
            cause = "etcd has no leader until most voters have restarted with the new root"
        waiting = Waiting(what=member.WHAT, waiting_for="etcd's member list", why=cause)
        return MemberProgress(lagging=(waiting,))
    others = [peer for peer in listed if peer.key != node.key]
    asks = {peer: Ask() for peer in others}
    replies = rpc.call_all(
        host, node, asks, ROTATION, RotationAnswer, timeout_seconds=PROBE_SECONDS
    )

    def reason(peer: Member) -> str | None:
        reply = replies.get(peer)
        if isinstance(reply, KeelError):
            return reply.text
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
        if isinstance(reply, PeerError) and reply.reason in rule_names.NO_RESPONSE
    )
    return MemberProgress(total=len(listed), lagging=lagging, offline=offline)


def _next_root_number(host: Host, node: Node) -> int:
    """Return a number above that of every root on this disk or in this node's records."""
    return 1 + max(1, *_published_generations(node), *_generations_on_disk(host))


def _published_generations(node: Node) -> set[int]:
    """Return the numbers of the roots in this node's own signing records."""
    own = [record for record in node.roster.bodies(SigningRecord) if record.ed25519 == node.key]
    return {generation_of(root) for record in own for root in roots(record)}


def _make_root(host: Host, node: Node, algorithm: Algorithm | None) -> Authority:
    """Create the next root, by default with the current key type. The caller holds the lock."""
    current = signing.require_signer(host).certificate
    kind = algorithm or certs.algorithm_of(current)
    return signing.make_generation(host, node, _next_root_number(host, node), kind)


def _retired_keys(host: Host, record: SigningRecord) -> list[Path]:
    """Return the key files of the roots that the record does not name.

    A root that is newer than all published roots is left out. `replace-ca-now` may be copying it.
    """
    named = set(map(generation_of, roots(record)))
    unnamed = _generations_on_disk(host) - named
    newest = max(named | _published_generations(store.require(host))) if unnamed else 0
    retired = {number for number in unnamed if number <= newest}
    paths = [host.paths.generation(number) / "root.key" for number in sorted(retired)]
    return [path for path in paths if host.files.exists(path)]


def _generations_on_disk(host: Host) -> set[int]:
    names = host.files.names(host.paths.roots)
    return {int(name[1:]) for name in names if name.startswith("g") and name[1:].isdigit()}
