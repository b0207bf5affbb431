"""The signer's part in a rotation: looks at every member of etcd, and takes the next step.

Rules:
(S1) A silent member is waited for, however long; only its removal ends that.
(S2) The members are asked without the lock. What was decided meanwhile stands: a step counts only
     by the record that it was judged by.

`keel mesh etcd replace-ca-now` is for when somebody may sign with the old root's key, or when every
certificate has ended. It is a rotation's last phase without those before it: the record names a new
root alone, and each member takes it as it takes any record.
(N1) It waits for nobody and needs no leader. Who is away follows when it is back.
(N2) The CRL is signed by the new root before that one counts: so it keeps all that was revoked, and
     its number grows.
(N3) Typed again before all members followed it makes no other root.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from datetime import timedelta
from ipaddress import IPv6Address

from msgspec.structs import replace

from keel.errors import KeelError, PeerError, Refused
from keel.mesh.channel import rpc
from keel.mesh.channel.messages import Answered
from keel.mesh.etcdbackup import daily
from keel.mesh.etcdca import credentialgate, healthprobe, revocation, signerrecord, signing
from keel.mesh.etcdca.signerrecord import decide
from keel.mesh.etcdcluster import memberlist
from keel.mesh.etcdcluster.memberlist import NoQuorum
from keel.mesh.etcdconf import localstatus
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RotationAnswer
from keel.mesh.etcdpki.certs import Algorithm, generation_of
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.signer import roots, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import ROTATION, Direction, SigningRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.mesh.rotation import generations, lastlook, member, phases
from keel.mesh.rotation.phases import Action, Phase, Standing
from keel.outcome import Plan, StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.types import Capability

NAME = "rotation"
HASTE = timedelta(days=1)
"""As long a pass follows another in seconds; who is away for longer is seen in minutes."""
GOES_ON = "it goes on by itself; `keel mesh etcd rotate-ca --follow` shows how"
NEXT = {
    Phase.IDLE: "`keel mesh etcd rotate-ca start` begins another one",
    Phase.DISTRIBUTING: GOES_ON,
    Phase.AWAITING_CREDENTIALS: "it goes on once all programs' new files are in place; what is to"
    " be typed stands under each that is used elsewhere",
    Phase.SWITCHING: GOES_ON,
    Phase.SWITCHED: "see that all programs still work; then `keel mesh etcd rotate-ca drop-old`, or"
    " `keel mesh etcd rotate-ca rollback`",
    Phase.DROPPING: GOES_ON,
    Phase.ROLLING_BACK: "it goes on by itself, but certificates that are used elsewhere have to be"
    " made anew; `keel mesh etcd rotate-ca --follow` shows how",
}
SAID = {
    Action.OPEN: "the new root signs programs' certificates from now on",
    Action.SWITCH: "the new root signs from now on",
    Action.FORGET: "the old root signs alone again",
    Action.DESTROY: "the root that went has no key here any more",
}
ENDS = {
    "drop-old": Plan.of(
        (True, "restart", "every member", "each etcd loads the new root alone, one at a time"),
        (True, "destroy", "the old root's key", "there is no way back from then on"),
    ),
    "rollback": Plan.of(
        (True, "renew", "every member", "the old root signs again, without restarts"),
        (True, "destroy", "the new root's key", "once nobody needs it"),
    ),
}
"""What the two ends of a rotation come to."""


def look(host: Host, node: Node) -> Standing:
    """Where the rotation stands; asks every member while one is open. Refused but on the signer."""
    signing.require_authority(host)
    record = files.load_signing_record(host)
    if record is None or not _is_open(host, record):
        return Standing(phase=Phase.IDLE, record=record)
    standing = phases.judge(
        record,
        switched=record.signs == generation_of(roots(record)[0]),
        members=_behind(host, node, record),
        programs=credentialgate.awaited(host, node, record),
    )
    return replace(standing, record=record)


def _is_open(host: Host, record: SigningRecord) -> bool:
    return bool(
        len(record.roots) > 1
        or generations.spare_keys(host, record)
        or lastlook.load(host) is not None  # no pass has seen the end yet
    )


def rests(standing: Standing) -> bool:
    """Whether it is over, or a person's turn."""
    left = standing.waiting
    return standing.phase in (Phase.IDLE, Phase.SWITCHED) or (
        bool(left) and all(one.remedy for one in left)
    )


def advance(state: State) -> StepResult:
    """The next step, if one is due by itself."""
    host = state.host
    if state.authority is None:
        lastlook.forget(host)  # it may have been until now
        return nothing(NAME, "this node is not the signer")
    if state.signing_record is None or not _is_open(host, state.signing_record):
        return nothing(NAME, Phase.IDLE.value)
    standing = look(host, state.node)
    record = standing.record
    if record is not None:
        lastlook.note(host, standing, record.time)
    if record is None or standing.phase in (Phase.IDLE, Phase.SWITCHED):
        return nothing(NAME, standing.phase.value)
    if standing.action is None:
        return waits(NAME, *standing.waiting, is_open=host.clock.now() - record.time < HASTE)
    with store.locked(host, "the mesh"):
        if files.load_signing_record(host) != record:  # S2
            return done(NAME, "something else was decided meanwhile", is_open=True)
        _act(host, store.require(host), record, standing.action)
    signerrecord.follow(host)
    return done(NAME, SAID[standing.action], is_open=standing.action is not Action.DESTROY)


def start(
    host: Host,
    node: Node,
    *,
    algorithm: Algorithm | None = None,
    two_voters: bool = False,
    dry_run: bool = False,
) -> None:
    """Make a new root, with keys of the same kind if none is named, and have every member trust it
    beside the old one; Refused as `preview`, and where two voters would stop writing unless the
    operator said so."""
    record = files.load_signing_record(host)
    preview(host, node, algorithm)
    if len(_members(host, node)) == 2 and not two_voters:
        raise Refused(
            "rotation-two-voters",
            "etcd has two members, and each restart stops writing for seconds",
            "`keel mesh etcd rotate-ca start --two-voters` when that is fine now",
        )
    if dry_run:
        return
    daily.before_change(host)
    with deciding(host, record) as node:
        old = signing.require_signer(host).certificate
        new = generations.make(host, node, algorithm)
        decide(host, node, signs=generation_of(old), roots=(new.certificate, old))


def preview(host: Host, node: Node, algorithm: Algorithm | None = None) -> Plan:
    """What a rotation comes to; Refused by what would stop it half-way."""
    refuse_elsewhere(host, node)
    signing.require_signer(host)
    phase = look(host, node).phase
    if phase is not Phase.IDLE:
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
    if store.change_is_pending(host):
        raise Refused(
            "rotation-window",
            "a change to the network waits for its confirmation",
            "`keel network confirm` or `keel network undo`, then the same command again",
        )
    listed = _members(host, node)
    # an older keel, with etcd or without, also takes an RSA root's signature for a damaged record
    reads = node.view.members if algorithm is Algorithm.RSA4096 else listed.values()
    _refuse_older([one for one in reads if one.key != node.key])
    _refuse_unhealthy(host, node, listed)
    names = ", ".join(sorted(one.display for one in listed.values()))
    number = generations.next_number(host, node)
    return Plan.of(
        (True, "make-root", f"g{number}", "it is trusted beside the old one"),
        (True, "restart", names, "each etcd loads both roots; one at a time, the leader last"),
        (True, "renew", names, "the new root signs every certificate, without restarts"),
        (True, "wait", "the operator", "`keel mesh etcd rotate-ca drop-old` ends the old root"),
        (True, "restart", names, "each etcd loads the new root alone, one at a time"),
    )


def drop_old(host: Host, node: Node, *, dry_run: bool = False) -> None:
    """The old root goes; Refused unless everything lives without it."""
    standing = _open(host, node)
    if standing.phase is not Phase.SWITCHED or standing.waiting:
        left = "; ".join(one.text for one in standing.waiting)
        raise Refused(
            "rotation-not-switched",
            f"the old root is still needed: {standing.phase.value}{left and ': '}{left}",
            "`keel mesh etcd rotate-ca` shows when it is time; a member that is gone for good goes"
            " by `keel mesh remove`",
        )
    if dry_run:
        return
    record = standing.record
    assert record is not None  # noqa: S101  # it is open by that
    with deciding(host, record) as node:
        new = roots(record)[0]
        decide(host, node, signs=generation_of(new), roots=(new,))


def roll_back(host: Host, node: Node, *, dry_run: bool = False) -> None:
    """The old root signs again, and the new one goes; Refused once the old one is gone. It hangs on
    the record alone: the new root's key may be lost, and nobody has to answer."""
    record = files.load_signing_record(host)
    if record is None or record.ed25519 != node.key or len(record.roots) == 1:
        if _open(host, node).phase is Phase.DROPPING:
            raise Refused(
                "rotation-dropping",
                "the old root is gone already, and there is no way back to it",
                "let it end; then `keel mesh etcd rotate-ca start` makes another root",
            )
        return
    old = roots(record)[-1]
    if files.load_generation(host, generation_of(old)) is None:
        raise Refused(
            "rotation-key-lost",
            "the old root's key is lost, and there is no way back to it",
            "`keel mesh etcd rotate-ca drop-old` once all your programs work",
        )
    signing.refuse_unready(host)
    if dry_run or record.direction is Direction.BACK:
        return
    with deciding(host, record) as node:
        decide(host, node, signs=generation_of(old), roots=roots(record), direction=Direction.BACK)


def replace_now(host: Host, node: Node, *, typed: str | None) -> None:
    """A new root signs, and nobody trusts another one; the members follow by themselves. Refused
    but on the signer, or unless this node's name was typed."""
    refuse_elsewhere(host, node)
    signing.require_signer(host)
    record = files.load_signing_record(host)
    goes_on = (  # N3
        record is not None
        and record.direction is Direction.NOW
        and bool(generations.spare_keys(host, record))
    )
    able = [one.display for one in node.view.members if one.capability is Capability.ETCD]
    names, number = ", ".join(sorted(able)), generations.next_number(host, node)
    host.begin(
        Plan.of(
            (not goes_on, "make-root", f"g{number}", "nobody trusts another one any more"),
            (True, "renew", names, "the new root signs every certificate"),
            (True, "restart", names, "all at once: nobody can write for some seconds"),
        )
    )
    if typed != node.name:
        raise Refused(
            "name-not-typed",
            "etcd stops writing for some seconds, and what programs elsewhere hold ends for good",
            f"`keel mesh etcd replace-ca-now --confirm {node.name}` when that is fine now",
        )
    if goes_on:
        kick_tend(host)
    else:
        with deciding(host, record) as node:
            root = generations.make(host, node, None)
            revocation.issue(host, node, root=root)  # N2
            new = root.certificate
            decide(host, node, signs=generation_of(new), roots=(new,), direction=Direction.NOW)


def _open(host: Host, node: Node) -> Standing:
    """The rotation that a person goes on with."""
    refuse_elsewhere(host, node)
    signing.require_signer(host)
    standing = look(host, node)
    if standing.phase is Phase.IDLE:
        raise Refused(
            "rotation-none",
            "no rotation is open",
            "`keel mesh etcd rotate-ca` shows what one would do",
        )
    return standing


def refuse_elsewhere(host: Host, node: Node) -> None:
    if State(host).authority is not None:
        return
    holder = signer_member(State(host, node))
    raise Refused(
        "rotation-elsewhere",
        "this node is not the signer" if holder is None else f"{holder.display} is the signer",
        "type the same command there; `keel mesh etcd status` names it",
    )


@contextmanager
def deciding(host: Host, record: SigningRecord | None) -> Iterator[Node]:
    """This node under its lock, for a step that was judged by this record; else Refused (S2). Then
    the new record goes to every member at once, and each takes its steps."""
    with store.locked(host, "the mesh"):
        if files.load_signing_record(host) != record:
            raise Refused(
                "rotation-changed",
                "another command was faster, or another member signs now",
                "`keel mesh etcd rotate-ca` shows where it stands, and the next command",
            )
        yield store.require(host)
    signerrecord.follow(host)
    kick_tend(host)


def _act(host: Host, node: Node, record: SigningRecord, action: Action) -> None:
    both = roots(record)
    new, old = both[0], both[-1]
    match action:
        case Action.OPEN:
            number = generation_of(new)
            decide(host, node, signs=generation_of(old), roots=both, programs=number)
        case Action.SWITCH:
            decide(host, node, signs=generation_of(new), roots=both)
        case Action.FORGET:
            revocation.revoke_generation(host, node, generation_of(new))
            number = generation_of(old)
            decide(host, node, signs=number, roots=(old,), direction=Direction.BACK)
        case Action.DESTROY:
            generations.destroy_spare_keys(host, record)
            lastlook.forget(host)


def _members(host: Host, node: Node) -> Mapping[IPv6Address, Member]:
    """The members of etcd by the word of a leader alone: an older list may lack one, and nobody
    would wait for it. Refused without, or when one of them is not in the mesh."""
    capable = [one.address for one in healthprobe.capable_others(node)]
    found = memberlist.read_list(host, capable)
    if isinstance(found, NoQuorum):
        raise Refused(
            "rotation-unhealthy",
            "etcd does not say now who its members are",
            "look at `keel mesh etcd status`: it needs a leader",
        )
    listed = found.members
    known = {one.address: one for one in node.view.members}
    strangers = [one.name or str(one.address) for one in listed if one.address not in known]
    if strangers:
        raise Refused(
            "rotation-stranger",
            f"etcd lists {', '.join(strangers)}, and the mesh does not",
            "`keel mesh etcd tend` takes out who was removed; then the same command again",
        )
    return {one.address: known[one.address] for one in listed if one.address is not None}


def _refuse_older(others: Iterable[Member]) -> None:
    older = sorted(one.display for one in others if f"{ROTATION}.v1" not in one.versions)
    if older:
        raise Refused(
            "rotation-older-keel",
            f"{', '.join(older)} runs a keel that knows no second root",
            "upgrade keel there first",
        )


def _refuse_unhealthy(host: Host, node: Node, listed: Mapping[IPv6Address, Member]) -> None:
    said = healthprobe.probe(
        State(host, node), [one for one in listed.values() if one.key != node.key]
    )
    well = {one.key for one, state in said.items() if state.sees_leader and not state.window_open}
    own = localstatus.status(host)
    if own is not None and own.leader and not own.errors:
        well.add(node.key)
    bad = sorted(one.display for one in listed.values() if one.key not in well)
    if bad:
        raise Refused(
            "rotation-unhealthy",
            f"not every member of etcd serves without an alarm: {', '.join(bad)}",
            "look at `keel mesh etcd status`; a member that is gone for good goes by"
            " `keel mesh remove`",
        )


def _behind(host: Host, node: Node, record: SigningRecord) -> tuple[Waiting, ...]:
    """Who of etcd's members is not where the record wants it, by its own word."""
    try:
        listed = _members(host, node)
    except Refused as error:
        return (Waiting(what=member.WHAT, waiting_for="etcd's list", why=error.summary()),)
    others = [one for one in listed.values() if one.key != node.key]
    asked = {one: Ask() for one in others if f"{ROTATION}.v1" in one.versions}
    heard = rpc.call_all(host, node, asked, ROTATION, RotationAnswer, timeout_seconds=PROBE_SECONDS)
    found = []
    for one in listed.values():
        said = member.progress_now(host, node) if one.key == node.key else heard.get(one)
        why = _why_not(record, said)
        if why is not None:
            found.append(Waiting(what=member.WHAT, waiting_for=one.display, why=why))
    return tuple(sorted(found, key=lambda left: left.waiting_for))


def _why_not(record: SigningRecord, heard: object) -> str | None:
    if isinstance(heard, KeelError):
        return heard.text if isinstance(heard, PeerError) else heard.summary()
    said = heard.body if isinstance(heard, Answered) else heard
    if not isinstance(said, RotationAnswer):
        return "its keel knows no second root: upgrade it there"
    if said.epoch != record.epoch:
        return "it has not followed yet"
    return said.why
