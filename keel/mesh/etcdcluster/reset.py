"""`keel mesh etcd reset`: the quorum is lost for good, and the survivor with the newest log becomes
a new cluster.

Owns the survivor's side; the signer's and everybody else's is keel.mesh.etcdcluster.resetrecord's.

Rules:
(N1) Until the signer has signed, nothing is different here but for a snapshot more: what was cut
     off is done anew. From then on the command or the tend goes on.
(N2) The old data is moved aside, never deleted. While data and marker are not of the cluster that
     cluster.json names, the start guard lets no etcd start.
(N3) The signed record is in the roster before the new cluster's first start.
(Z1) Never while any member has a leader, nor where the survivors are a quorum: they elect one.
(Z2) Who does not answer is dead only by a person's word.
(Z3) The newest log has every write that was acknowledged and is on a survivor's disk.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct

from keel import codec
from keel.errors import DeadlinePassed, EtcdError, KeelError, PeerError, Refused
from keel.mesh import etcdstate
from keel.mesh.channel import rpc
from keel.mesh.etcdbackup import salvage
from keel.mesh.etcdbackup.salvage import BUMP, Salvaged
from keel.mesh.etcdca.healthprobe import Answers, probe_capable
from keel.mesh.etcdcluster import memberlist, resetrecord
from keel.mesh.etcdconf import localetcd, localstatus
from keel.mesh.etcdmsg import Ask, savereceived
from keel.mesh.etcdmsg.resetmessages import (
    KNOWN,
    LOG,
    AskReset,
    LogAnswer,
    ResetAnswer,
)
from keel.mesh.etcdstate import Reset, Stage, files
from keel.mesh.etcdstate.signer import lost_refusal, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, find
from keel.mesh.node import store
from keel.mesh.node.clockcheck import refuse_wrong_clock
from keel.mesh.node.removed import refuse_removed
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commitconfirm
from keel.outcome import Plan, StepResult, done
from keel.ports import Deadline, Host
from keel.ports.etcderrors import Cause, cause_of
from keel.ports.etcdids import cluster_token
from keel.types import LOCALHOST, FormationId
from keel.unitnames import ETCD_UNIT

ASK_SECONDS = 60.0
"""The signer asks every member first."""
LOG_SECONDS = 300.0
"""A survivor reads all of its data."""
SERVE_SECONDS = 120.0
PAUSE_SECONDS = 0.5

SAVE = Plan.of(
    (True, "stop-etcd", ETCD_UNIT, "it has no leader, and shall not write meanwhile"),
    (True, "take-snapshot", "/var/lib/keel/snapshots", "all that this member's log holds"),
)
"""How all that a member holds comes into a snapshot."""
REST = Plan.of(
    (True, "set-data-aside", "/var/lib/keel-etcd/data", "the new cluster's data is ready"),
    (True, "start-etcd", ETCD_UNIT, "as the only member"),
)
"""What is left once the signer has signed."""
SAVE_ONLY = (
    "`keel mesh etcd reset --only-snapshot` saves all that this member holds; make a new mesh, and"
    " bring it back there: `keel mesh etcd restore`"
)


class Holding(Struct, frozen=True, kw_only=True):
    """What a member of the cluster that has no leader holds. `log`: None when it said nothing, or
    has no data."""

    name: str
    state: str
    log: LogAnswer | None


class Survey(Struct, frozen=True, kw_only=True):
    """What the members said, and what a reset would do, or why there can be none."""

    members: tuple[Holding, ...] = ()
    plan: Plan = Plan()
    refusal: Refused | None = None


def survey(host: Host, node: Node, dead: Sequence[str]) -> Survey:
    """Ask every member how far its data goes; changes nothing."""
    refuse_removed(host, node)
    if _begun(host, node) is not None:
        return Survey(plan=REST)
    commitconfirm.refuse_pending(host)  # no record counts here before that is decided
    record = savereceived.current_record(State(host))
    if record is None:
        raise Refused(
            "reset-no-cluster",
            "this node was in no etcd cluster",
            "type it on a member of the cluster: `keel mesh etcd status` names them",
        )
    gone = {find(node.view, one) for one in dead}
    host.console.waiting("asking the members how they are")
    answers = probe_capable(State(host, node))
    leaders = memberlist.hearing(host, node, answers)
    me = next(one for one in node.view.members if one.key == node.key)
    listed = [one for one in node.view.members if one.address in record.members or one == me]
    logs = {} if leaders else _logs(host, node, me, [one for one in listed if one in answers])
    refusal = None
    try:
        resetrecord.refuse_living(leaders)
        _refuse_answers(me, listed, gone, answers, logs)
        _refuse_logs(me, {one: log for one, log in logs.items() if log is not None})
        _refuse_without_signer(host, node, answers)
    except Refused as error:
        refusal = error
    return Survey(
        members=tuple(
            Holding(
                name=one.display,
                state="dead" if one in gone else "answers" if one in (me, *answers) else "silent",
                log=logs.get(one),
            )
            for one in listed
        ),
        plan=Plan() if refusal else _plan(one.display for one in listed if one != me),
        refusal=refusal,
    )


def _refuse_answers(
    me: Member,
    listed: Iterable[Member],
    gone: Collection[Member],
    answers: Answers,
    logs: Collection[Member],
) -> None:
    if old := _names(one for one in listed if one in answers and KNOWN not in one.versions):
        raise Refused(
            "reset-too-old",
            f"the keel on {old} is too old to take part",
            "upgrade it there first, then run this again",
        )
    if alive := _names(one for one in gone if one in (me, *answers)):
        raise Refused("reset-not-dead", f"{alive} answers, so it is not dead", "leave its name out")
    if unread := _names(one for one in listed if one in answers and one not in logs):
        raise Refused(
            "reset-unread",
            f"{unread} did not say how far its data goes, which may be the newest",
            f"run this again; `journalctl -u keel-passes` on {unread} says why it fails. If the"
            " data there is lost, switch that machine off and call it dead",
        )
    silent = [one for one in listed if one not in (me, *answers, *gone)]
    if silent:  # Z2
        options = " ".join(sorted(f"--dead {one.display}" for one in silent))
        raise Refused(
            "reset-silent",
            f"{_names(silent)} did not answer, and may only be off",
            "bring back whom you can: with most of them etcd serves again by itself. If they are"
            f" gone for good: `keel mesh etcd reset {options}`",
        )


def _refuse_logs(me: Member, logs: Mapping[Member, LogAnswer]) -> None:
    """By what those with data have, this member too."""
    newest = max(logs, key=lambda one: (logs[one].term, logs[one].index, one == me))
    voters = logs[newest].voters
    alive = [one for one, log in logs.items() if log.member in voters]
    if len(alive) * 2 > len(voters):  # Z1
        raise Refused(
            "reset-has-quorum",
            f"most of the voters are there, and elect a leader by themselves: {_names(alive)}",
            "see that etcd runs there: `keel mesh etcd status`, then `keel mesh etcd tend`",
        )
    if newest != me:  # Z3
        raise Refused(
            "reset-not-newest",
            f"{newest.display} has the newest log, and writes that this member lacks",
            f"type this on {newest.display}",
        )


def _plan(others: Iterable[str]) -> Plan:
    return SAVE.then(
        Plan.of((True, "sign-record", "the signer", "it ends the old cluster for whoever returns")),
        REST,
        Plan.of(*((True, "add-learner", one, "when it answers; by the tend") for one in others)),
    )


def reset(host: Host, node: Node, dead: Sequence[str]) -> Reset:
    """Begin anew here, until etcd serves as the only member; what it holds. Refused by rule."""
    with store.between_passes(host):
        begun = _begun(host, node)
        if begun is None:
            begun = _begin(host, node, dead)
        else:
            host.console.say("going on with the reset that was begun here")
        _take_place(host, begun)
        _serve(host, node)
        _end(host, begun)
    return begun


def go_on(state: State) -> StepResult:
    """The tend's part: a reset that was cut off here, or one that was made elsewhere."""
    host = state.host
    begun = _begun(host, state.node)
    if begun is None:
        for left in (host.paths.etcd_next_data, host.paths.etcd_reset):
            host.files.remove(left)  # of one that was cut off before it counted, or is over
        return resetrecord.follow(state)
    _take_place(host, begun)
    if not _serves(host):
        return done(resetrecord.NAME, "the new cluster's data has its place", is_open=True)
    _end(host, begun)
    return done(resetrecord.NAME, "the cluster began anew with this member")


def save_only(host: Host, *, dry_run: bool = False) -> Salvaged | Plan:
    """A snapshot of all that this member holds; etcd runs on afterwards as it did. Refused while
    there is a leader."""
    if localstatus.sees_leader(host):
        raise Refused(
            "reset-has-leader",
            "etcd has a leader: the cluster lives",
            "`keel mesh etcd backup now` takes a snapshot of it",
        )
    if dry_run:
        return SAVE
    with store.between_passes(host):
        was_active = _stop(host)
        try:
            return salvage.salvage(host)
        finally:
            _start_again(host, was_active=was_active)


def _begun(host: Host, node: Node) -> Reset | None:
    """What was signed for this member and is not at its end; over once another member had the
    signer's word after it."""
    begun = files.load_reset(host)
    if begun is None or resetrecord.is_over(host, node, savereceived.parse_record(begun.record)):
        return None
    return begun


def _take_place(host: Host, note: Reset) -> None:
    """Put the new cluster's data where the old one's is, and keel's state after it (N2); already so
    is fine."""
    record = savereceived.parse_record(note.record)
    with store.locked(host, "the mesh"):
        cluster = files.load_cluster(host)
        if cluster.formation == record.formation:
            return
        begun = savereceived.begun_anew(cluster, note.record)
        if not etcdstate.matches(files.read_marker(host), begun):
            host.units.stop(ETCD_UNIT)
            host.overlay.set_data_aside(host.clock.now().strftime("%Y%m%dT%H%M%SZ"))
            host.files.write(host.paths.etcd_marker, codec.dumps(etcdstate.marker_for(begun)))
        if host.files.exists(host.paths.etcd_next_data):
            host.files.rename(host.paths.etcd_next_data, host.paths.etcd_data)
        files.save_record(host, note.record)
        files.save_cluster(host, begun)


def _begin(host: Host, node: Node, dead: Sequence[str]) -> Reset:
    refuse_wrong_clock(host)
    found = survey(host, node, dead)
    if found.refusal is not None:
        raise found.refusal
    was_active = _stop(host)
    try:
        saved = salvage.salvage(host)
        host.console.say(f"all that this member holds is in {saved.file}")
        formation = FormationId(host.random.bytes(8).hex())
        salvage.make_data(host, saved.file, node.address, cluster_token(node.mesh, formation))
        raw = _signed(host, node, formation)
        with store.locked(host, "the mesh"):
            savereceived.check_reset(host, node, raw)
            begun = Reset(record=raw, revision=saved.revision + BUMP, keys=saved.keys)
            files.save_reset(host, begun)
    except KeelError:
        _start_again(host, was_active=was_active)  # N1
        host.files.remove(host.paths.etcd_next_data)
        raise
    return begun


def _stop(host: Host) -> bool:
    """Whether it ran, or tried to."""
    was_active = host.units.state(ETCD_UNIT).active != "inactive"
    host.units.stop(ETCD_UNIT)
    return was_active


def _start_again(host: Host, *, was_active: bool) -> None:
    if was_active:
        host.units.start(ETCD_UNIT, block=False)


def _signed(host: Host, node: Node, formation: FormationId) -> bytes:
    """The signer's record of a cluster that has this member alone (N3)."""
    signer = signer_member(State(host, node))
    assert signer is not None  # noqa: S101  # the survey saw it
    if signer.key == node.key:
        return resetrecord.grant(host, node, signer, formation)
    host.console.waiting(f"asking {signer.display} to sign")
    return rpc.call(
        host,
        node,
        signer,
        resetrecord.NAME,
        AskReset(formation=formation),
        ResetAnswer,
        timeout_seconds=ASK_SECONDS,
    ).body.record


def _serve(host: Host, node: Node) -> None:
    """Start etcd and wait until it leads itself."""
    deadline = Deadline.after(host.clock, SERVE_SECONDS)
    while not _serves(host):
        left = localetcd.reconcile(host, node)
        if deadline.passed(host.clock):
            why = left.waiting[0].text if left.waiting else "its first leader"
            raise DeadlinePassed("the new cluster", why)
        host.console.waiting("starting etcd as the only member")
        host.clock.sleep(PAUSE_SECONDS)


def _serves(host: Host) -> bool:
    return files.load_cluster(host).stage is Stage.FORMED and localstatus.serves(host)


def _end(host: Host, begun: Reset) -> None:
    """Over once every key of the old log is there: at its revision, whatever was written since.
    After an hour etcd has forgotten that revision, and nobody can tell any more."""
    found = begun.keys
    if found is not None:
        try:
            found = host.etcd_at(LOCALHOST).count_keys(revision=begun.revision).count
        except EtcdError as error:
            if cause_of(error) is not Cause.COMPACTED:
                raise
    host.files.remove(host.paths.etcd_reset)
    if found != begun.keys:
        raise Refused(
            "reset-keys-missing",
            f"the new cluster began with {found} keys, and the old one's log has {begun.keys}",
            "stop what writes; the newest snapshot has them all: `keel mesh etcd backup list`, then"
            " `keel mesh etcd restore`",
        )


def _logs(
    host: Host, node: Node, me: Member, members: Iterable[Member]
) -> dict[Member, LogAnswer | None]:
    """This member's own, and of those that say it; None for who has no data."""
    host.console.waiting("comparing what the members hold")
    asked = {one: Ask() for one in members if KNOWN in one.versions}
    heard = rpc.call_all(host, node, asked, LOG, LogAnswer, timeout_seconds=LOG_SECONDS)
    found: dict[Member, LogAnswer | None] = {me: salvage.look(host)}
    for one, said in heard.items():
        if not isinstance(said, KeelError):
            found[one] = said.body
        elif isinstance(said, PeerError) and said.reason == "reset-no-data":
            found[one] = None
    return found


def _refuse_without_signer(host: Host, node: Node, answers: Answers) -> None:
    signer = signer_member(State(host, node))
    if signer is not None and (signer in answers or signer.key == node.key):
        return
    lost, name = lost_refusal(State(host, node)), signer.display if signer else "the signer"
    silent = f"{name} does not answer, and nobody else can sign a new cluster"
    raise Refused(
        "reset-no-signer",
        lost.summary() if lost else silent,
        f"bring {name} back. If it is gone for good: {SAVE_ONLY}",
    )


def _names(members: Iterable[Member]) -> str:
    return ", ".join(sorted(one.display for one in members))
