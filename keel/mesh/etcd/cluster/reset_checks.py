"""Refuses a reset that is unnecessary or unsafe, from the members' answers and logs.

Invariants:
(Z1) No reset begins while a reachable member has a leader, or while most voters have their data and
     respond. The data on a restored disk does not count, because etcd may not start with it. Nor
     does the data of a cluster that a reset has replaced, because its members have abandoned it.
     Nor do voters that all lack the end of the newest log, because the start guard holds them back.
     Every member that does not respond must have been declared dead by the operator.
(Z2) Only the survivor with the newest log may reset. The new cluster then has every acknowledged
     write that is on the disk of a responding member.
"""

from collections.abc import Callable, Collection, Iterable, Mapping

from keel.mesh.etcd.backup.salvage import REVISION_BUMP
from keel.mesh.etcd.ca.health_probe import Answers, Replies
from keel.mesh.etcdmsg.cluster_messages import LogAnswer
from keel.mesh.etcdstate.remedies import ABOUT_PATRONI, WITHOUT_DATA
from keel.mesh.etcdstate.signer import (
    lost,
    lost_refusal,
    revive_or_replace,
    signer_member,
)
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import commands
from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.members import Member, list_names
from keel.mesh.node.catch_up import is_catching_up
from keel.mesh.node.store import Node
from keel.results import rule_names
from keel.results.errors import PeerError, Refused
from keel.results.remedy import Case, Place, Remedy, run, when
from keel.values.types import SigningKey

Again = Callable[[Iterable[Member]], str]
"""Spells the refused `reset` or `replace`, with these members named as dead too."""
CHECK_RUNNING = "if a silent member is running, check `keel mesh status` there"
"""A member that has blocked this node looks offline. Only its own status shows the block."""


def command(dead: Iterable[Member]) -> str:
    return " ".join(("keel mesh etcd reset", *sorted({f"--dead {m.display}" for m in dead})))


def without_record(me: Member, again: Again) -> Refused:
    """Other members send the operator here if this node's log is the newest."""
    name = me.display
    save = run("keel mesh etcd reset --only-snapshot", "and copy the snapshot to another machine")
    without = Remedy.of(save, f"switch {name} off", run(again([me]), on=Place.WITH_DATA))
    return Refused(
        "reset-no-cluster",
        "this node has no record of an etcd cluster, although it has etcd's data",
        Remedy.of(
            "restore the newest copy of /var/lib/keel, and run this command again",
            when(Case.NO_NEWER_DISK, [name], without),
        ),
    )


def refuse_blocked(node: Node, members: Iterable[Member], again: Again) -> None:
    """A blocked member cannot respond, although it may be running and have the newest data.

    The operator may have blocked a stolen machine, so the hint to unblock has a condition.
    """
    blocked = {block.key for block in node.trust.blocks}
    if member := next((member for member in members if member.key in blocked), None):
        name = member.display
        unblock = run(f"keel mesh unblock {name}")
        raise Refused(
            rule_names.RESET_SILENT,
            f"cannot reset the cluster: {name} is blocked on this node, and may be running",
            Remedy.of(
                when(Case.TRUSTED, [name], unblock, run(again(()), "again")),
                when(Case.LOST, [name], run(again([member]))),
            ),
        )


def refuse_unwilling(listed: Iterable[Member], replies: Replies, again: Again) -> None:
    """A member that refuses requests hides its log, although it may have the newest data (Z2)."""
    for member in listed:
        reply, name = replies.get(member), member.display
        if not isinstance(reply, PeerError) or reply.signed_at is None:
            continue
        text = f"cannot reset the cluster: {name} is running, but refuses requests: {reply.text}"
        remedy = Remedy.of(reply.remedy())
        if is_catching_up(reply):
            text = (
                f"cannot reset the cluster: {name} is running, but has not synchronized with the"
                " mesh"
            )
            remedy = Remedy.of(run("keel mesh sync", on=name), run(again(()), "again"))
        without = when(Case.DATA_LOST, [name], f"switch {name} off", run(again([member])))
        raise Refused(rule_names.RESET_SILENT, text, Remedy.of(remedy, without))


def refuse_answers(
    me: Member,
    listed: Iterable[Member],
    gone: Collection[Member],
    answers: Answers,
    logs: Collection[Member],
    again: Again,
) -> None:
    if alive := list_names(m for m in gone if m in (me, *answers)):
        raise Refused(
            "reset-not-dead",
            f"a member that responds cannot be declared dead: {alive}",
            f"run this command again without --dead for {alive}",
        )
    if unread := [m for m in listed if m in answers and m not in logs]:
        names = list_names(unread)
        without = Remedy.of(f"switch {names} off", run(again(unread)))
        raise Refused(
            rule_names.RESET_UNREAD,
            f"cannot read etcd's log on {names}, which may have the newest data",
            Remedy.of(
                f"fix the cause that `journalctl -u keel-passes` shows on {names}, and try again",
                when(Case.DATA_LOST, (m.display for m in unread), without),
            ),
        )
    if silent := [m for m in listed if m not in (me, *answers, *gone)]:
        raise Refused(
            rule_names.RESET_SILENT,
            f"cannot reset the cluster: {list_names(silent)} did not respond, and may be"
            " temporarily offline rather than lost",
            Remedy.of(
                "start as many members as you can. etcd recovers automatically once most voters are"
                " running",
                CHECK_RUNNING,
                when(Case.LOST, (m.display for m in silent), run(again(silent))),
            ),
        )


def without_witnesses(
    node: Node, witnesses: Collection[SigningKey], gone: Collection[Member]
) -> Remedy | None:
    """A quorum that waits for the writes of dead members serves once those are removed."""
    if not witnesses or not {member.key for member in gone}.issuperset(witnesses):
        return None
    names = (member.display for member in gone if member.key in witnesses)
    why = "instead, so that etcd stops waiting for writes that no survivor has"
    return when(Case.LOST, names, run(commands.replace(node.view, witnesses), why))


def refuse_logs(
    me: Member,
    logs: Mapping[Member, LogAnswer],
    again: Again,
    *,
    has_log: bool,
    is_replaced: bool,
    unfence: Remedy | None = None,
) -> None:
    """Refuse a reset that is unnecessary (Z1), or that would lose acknowledged writes (Z2)."""
    if not logs and not has_log:
        raise Refused(
            rule_names.RESET_NO_DATA,
            "cannot reset the cluster: no member that responds has etcd's data",
            f"if a member with data is switched off, follow {WITHOUT_DATA}. Otherwise run"
            " `keel mesh etcd backup list` on each member to find the newest snapshot. On that"
            " member, run `etcdutl snapshot restore FILE --data-dir /var/lib/keel-etcd/data`, where"
            f" FILE is the snapshot. Then {ABOUT_PATRONI}, and repeat the reset on that member",
        )
    if not logs:  # The data of all members was replaced by hand, so there is nothing to compare.
        return
    current = _of_newest_cluster(logs)
    newest = max(current, key=lambda m: (logs[m].term, logs[m].index, m == me))
    voters = logs[newest].voters
    alive = [m for m, log in logs.items() if log.member in voters]
    end = (logs[newest].term, logs[newest].index)
    has_newest = any((logs[m].term, logs[m].index) == end for m in alive)
    if is_majority(len(alive), of=len(voters)) and has_newest and not is_replaced:
        raise Refused(
            rule_names.RESET_HAS_QUORUM,
            f"no reset is needed: the surviving voters ({list_names(alive)}) are a quorum",
            unfence
            or Remedy.of(
                *(run("keel mesh etcd tend", on=name) for name in sorted(m.display for m in alive)),
                run("keel mesh etcd status", "to check that etcd has started"),
            ),
        )
    if not has_log:
        raise Refused(
            rule_names.RESET_NO_DATA,
            f"cannot reset the cluster on {me.display}, which has lost etcd's data",
            run(again(()), on=newest.display),
        )
    if me in logs and me not in current:
        raise Refused(
            "reset-begun",
            f"the cluster has already been reset, and the new cluster is on {list_names(current)}",
            run(again(()), on=newest.display),
        )
    if newest != me:
        raise Refused(
            "reset-not-newest",
            f"cannot reset the cluster on this member: {newest.display} has a newer log",
            run(again(()), on=newest.display),
        )


def _of_newest_cluster(logs: Mapping[Member, LogAnswer]) -> list[Member]:
    """Terms begin again in each new cluster, so a log from before a reset may have a higher term.

    Such a log is recognized by its revision, because every reset raises the revision by far.
    """
    lowest = max(log.revision for log in logs.values()) - REVISION_BUMP // 2
    return [member for member, log in logs.items() if log.revision >= lowest]


def refuse_without_signer(state: State, answers: Answers, gone: Collection[Member]) -> None:
    signer = signer_member(state)
    if signer is not None and (signer in answers or signer.key == state.node.key):
        return
    start_over = (
        "run `keel mesh etcd reset --only-snapshot` to save this member's data. Then create a new"
        " mesh, and run `keel mesh etcd restore` in that mesh"
    )
    view = state.node.view
    if (refusal := lost_refusal(state)) is not None:
        dead = filter(None, (lost(state), *(member.key for member in gone)))
        remedy = run(commands.replace(view, dead), "instead")
        if gone:  # Unlike a reset, that command removes them.
            remedy = when(Case.LOST, (member.display for member in gone), remedy)
        raise Refused(rule_names.RESET_NO_SIGNER, refusal.summary(), remedy)
    if signer is None:
        raise Refused(
            rule_names.RESET_NO_SIGNER,
            "cannot reset the cluster: this node does not know which member is the signer",
            f"run `keel mesh sync`, then run this command again. If that fails, {start_over}",
        )
    name = signer.display
    raise Refused(
        rule_names.RESET_NO_SIGNER,
        f"cannot reset the cluster: the signer {name} does not respond",
        revive_or_replace(view, signer, gone),
    )
