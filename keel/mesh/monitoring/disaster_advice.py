"""The next step after every disaster, for the status, the doctor, the alerts and the page. Pure.

Read `TABLE`, at the end, first. The first row that matches a warning gives its remedy. A warning
that matches no row is no disaster, and keeps the text that it was found with.

The advice of a typed command depends on its arguments, and is therefore beside that command: in
keel.mesh.replace.other_ways, keel.mesh.etcd.cluster.reset_checks, keel.mesh.etcd.signer.export,
keel.mesh.lifecycle.removal_policy and keel.mesh.lifecycle.stolen.

Invariants:
(N1) A command that removes a member or discards data has a condition that only a person can judge,
     unless the command only completes what the operator has begun.
(N2) A way to reach a member comes before its replacement, and a member behind a lost relay is not
     replaced before a new relay runs. Two groups that replaced each other would form two clusters.
(N3) No command is to be typed on a removed member, and no member is told to replace itself.
(N4) Every command that changes something is data. A remark names only commands that read.
"""

from collections.abc import Callable, Collection, Sequence

from msgspec import Struct

from keel.mesh.etcd.backup.restore_protection import BEFORE_A_RESET
from keel.mesh.etcdstate import signer as signer_state
from keel.mesh.membership import commands, record_builder
from keel.mesh.membership.members import Member, find, join_names
from keel.mesh.monitoring import path_warnings, silent_members
from keel.mesh.monitoring.etcd_warnings import CHECK_FIREWALL
from keel.mesh.monitoring.situation import Situation
from keel.mesh.monitoring.status import MeshReport
from keel.mesh.monitoring.warning_catalog import SILENT_MEMBER, StatusWarning, with_remedy
from keel.remedy import Case, Place, Remedy, run, when
from keel.types import SigningKey

TEND = "keel mesh etcd tend"
RECOVER = "keel mesh etcd recover"
RESET = "keel mesh etcd reset"
LEAVE = "keel mesh leave"
FINISH = "to finish the replacement"
FURTHER_STEPS = "and follow the steps that it prints"
DO_NOT_SPLIT = "do not replace members that are running, because that splits the mesh"
IF_MISPLACED = when(Case.DATA_MISPLACED, (), "restore it", run(TEND))

# --- steps that several remedies share


def _replace(seen: Situation, keys: Collection[SigningKey], why: str = "", *options: str) -> Remedy:
    """Without a recovery key, the command may have to ask for votes or for the signer's keys."""
    member = seen.replacer(keys)
    lacks_keys = seen.lacks_signer_keys(keys) and not options
    if lacks_keys or not (member and seen.may_remove(member, keys)):
        why = FURTHER_STEPS
    command = commands.replace(seen.node.view, keys, options or None)
    return run(command, why, on=seen.place_of(member) if member else Place.ANOTHER)  # N3


def replace_if_lost(seen: Situation, also: Collection[SigningKey] = ()) -> Remedy:
    """Name all members that are down in one command, because a reset needs them all."""
    lost = {*also, *(report.member.key for report in seen.down())}
    if not lost:
        return Remedy()
    why = FINISH if all(map(seen.successor, lost)) else ""
    return Remedy.of(
        # Nodes that were replaced while they were offline see the same as the last survivors.
        DO_NOT_SPLIT if seen.are_most_down() else "",
        when(Case.LOST, seen.names(lost), _replace(seen, lost | seen.removed_voters(), why)),
    )


def _replace_removed(seen: Situation, keys: Collection[SigningKey], why: str) -> Remedy:
    """These members were removed already, so the operator has nothing to judge about them."""
    if not seen.lacks_signer_keys(keys):
        return _replace(seen, keys, why)
    signer = [seen.etcd.lost_signer or seen.etcd.signer or Place.SIGNER]
    path = "PATH is the export, or /var/lib/keel/etcd from that disk"
    return Remedy.of(
        when(Case.EXPORT, signer, _replace(seen, keys, why, "--from", "PATH"), path),
        when(Case.NO_EXPORT, signer, _replace(seen, keys)),
    )


def _reset(seen: Situation, why: str = "", *, on: str = Place.HERE) -> Remedy:
    """A reset needs a signer. The replacement of a removed signer includes the reset."""
    command = replace_signer(seen) if seen.etcd.lost_signer else run(RESET, why, on=on)
    return Remedy.of(command, BEFORE_A_RESET)


def _if_quorum_is_gone(seen: Situation) -> Remedy:
    if seen.is_down():
        return replace_if_lost(seen)
    return when(Case.MOST_DATA_LOST, (), _reset(seen, on=Place.WITH_DATA))


def _remove(seen: Situation, member: Member) -> Remedy:
    """On a member without the right, a plain `keel mesh remove` would only block."""
    node, key = seen.node, member.key
    if remover := seen.remover(member):
        command = commands.remove(node.view, key, confirm=key == seen.etcd.signer_key)
        return run(command, on=seen.place_of(remover))
    if record_builder.majority_is_possible(node.roster, key):
        return run(commands.remove(node.view, key, ("--vote",)), on=Place.MAJORITY)
    return Remedy.of("invite more members, and then vote. Too few members are left for a majority")


def _rejoin(inviter: str, member: str = Place.HERE) -> Remedy:
    return Remedy.of(run("keel mesh invite", on=inviter), run("keel mesh join", on=member))


def _if_unlisted(names: Sequence[str] = ()) -> Remedy:
    if len(names) == 1:
        return when(Case.UNLISTED, names, _rejoin(names[0]))
    return when(Case.UNLISTED, [Place.ANOTHER], _rejoin(Place.THAT))


def _if_unknown() -> Remedy:
    """A member that joined while this node was offline has newer data, which a reset would lose."""
    return when(Case.UNKNOWN, [Place.ANOTHER], _rejoin(Place.THAT))


def if_moved(mesh: MeshReport) -> Remedy:
    """If several members are reachable, only the operator knows which of them has moved."""
    name = path_warnings.only_way_in(mesh)
    sync = run(f"keel mesh sync --at {name or 'NAME'}=ADDRESS:PORT", on=Place.EVERY_OTHER)
    return when(Case.MOVED, [name or Place.REACHABLE], sync)


# --- this node


def leave(seen: Situation) -> Remedy:
    return seen.mesh.removed.advice if seen.mesh.removed else Remedy()


def repair_own_network(seen: Situation) -> Remedy:
    repair = run("keel mesh up", "to repair this node's WireGuard interface")
    own_key = "restore this node's own /var/lib/keel/mesh/wireguard.key"
    again = "then run `keel mesh status` again"
    return Remedy.of(own_key if seen.node.wireguard_key_owner else "", repair, again)


def ask_if_forgotten(seen: Situation) -> Remedy:
    join = "the join reports that this node was removed, and shows the next step"
    return Remedy.of(
        "check this node's network first",
        _if_unlisted(),
        f"{join}. {path_warnings.needs(seen.mesh)}",
        if_moved(seen.mesh),
        _if_unknown(),
        replace_if_lost(seen),
    )


# --- silent members


def check_path(seen: Situation) -> Remedy:
    return Remedy.of(silent_members.checks_for_no_answer(seen.concerned()[0], seen.now))


def look_there(seen: Situation) -> Remedy:
    name = seen.reached_by_others()[0].member.display
    return Remedy.of(f"{name} is probably running. Run `keel mesh status` on {name}")


def reconnect(seen: Situation) -> Remedy:
    """The members that stay silent after this step are dead, and are replaced together."""
    name = next(one.member.display for one in seen.concerned() if one in seen.stranded())
    relay = seen.new_relay()
    return Remedy.of(
        when(
            Case.RUNNING, [name], _rejoin(seen.place_of(relay) if relay else Place.REACHABLE, name)
        ),
        replace_if_lost(seen, [report.member.key for report in seen.stranded()]),
    )


def replace_removed_relay(seen: Situation) -> Remedy:
    """The roster does not say whether the relay was removed as stolen."""
    view, relays = seen.node.view, seen.lost_relays()
    names = join_names(report.member.display for report in seen.stranded())
    steps = []
    for key in sorted(relays) if view.recovery_key else ():
        command = commands.remove(view, key, ("--stolen", *commands.KEY_OPTION), confirm=True)
        steps.append(when(Case.STOLEN, seen.names([key]), run(command, on=Place.EVERY_OTHER)))
    return Remedy.of(
        f"{names} may be running, so do not replace {names}" if steps else "",
        *steps,
        # The relay's successor may be among the members that are down.
        start_or_replace(seen) if seen.down() else _replace(seen, relays, "to add a new relay"),
    )


def bring_relay_back(seen: Situation) -> Remedy:
    names = join_names(one.member.display for one in seen.concerned() if one in seen.stranded())
    relays = seen.names([key for key in seen.lost_relays() if seen.node.view.by_key(key)])
    return Remedy.of(
        f"{names} may be running, so do not replace {names}",
        f"bring {join_names(relays)} back online",
        replace_if_lost(seen),
    )


def start_or_replace(seen: Situation) -> Remedy:
    """Several nodes that were removed while offline still reach each other, but see no leader."""
    long_silent = seen.long_silent()
    may_be_outdated = long_silent and not seen.etcd.known.leader
    is_rotation = seen.warning.code == "rotation-waits"  # It can wait for a running member too.
    return Remedy.of(
        "run `keel mesh etcd rotate-ca` to see the reason" if is_rotation else "",
        silent_members.first_checks(seen.mesh, seen.down()),
        if_moved(seen.mesh) if seen.is_alone() else "",
        Remedy.of(_if_unlisted(long_silent), _if_unknown()) if may_be_outdated else "",
        replace_if_lost(seen),
    )


def choose_namesake(seen: Situation) -> Remedy:
    """Only the member that ran `keel mesh replace` knows why two members have one name."""
    old, *_, new = seen.namesakes()
    finish = _replace(seen, [old.key], FINISH)
    return Remedy.of(
        when(Case.UNWANTED, [old.display], f"switch {old.display} off", finish),
        when(Case.UNWANTED, [new.display], run(LEAVE, on=seen.place_of(new))),
        "otherwise refer to these two members by address in commands. To rename a member, change"
        " node.name in its spec before it joins again",
    )


def remove_or_unblock(seen: Situation) -> Remedy:
    name = seen.warning.subject
    return Remedy.of(
        when(Case.UNWANTED, [name], _remove(seen, seen.subject())),
        when(Case.WANTED, [name], run(f"keel mesh unblock {name}")),
    )


# --- the quorum


def unblock_first(seen: Situation) -> Remedy:
    """A reset is refused while a voter is blocked, because that voter may have the newest data."""
    blocked = seen.blocked_voters()
    names = seen.names(blocked)
    return Remedy.of(
        silent_members.first_checks(seen.mesh, seen.down()) if seen.down() else "",
        *(when(Case.TRUSTED, [name], run(f"keel mesh unblock {name}")) for name in names),
        replace_if_lost(seen, blocked),
    )


def restart_without_removed(seen: Situation) -> Remedy:
    if seen.is_down():  # A reset is refused while a voter is silent.
        return start_or_replace(seen)
    why = "to start a new etcd cluster without the removed voters"
    return _replace_removed(seen, seen.removed_voters(), why)


def finish_removal(seen: Situation) -> Remedy:
    """The timers complete a removal, but only `keel mesh replace` creates the token."""
    removed = seen.removed_voters()
    return Remedy.of(
        "start any other voters that are offline",
        run(TEND, "to complete the removal"),
        when(Case.INTERRUPTED, seen.names(removed), _replace(seen, removed, FINISH)),
    )


def examine_voters(seen: Situation) -> Remedy:
    look = (
        f"run `keel mesh status` on {', '.join(seen.not_serving())} to see why etcd is not serving"
    )
    return Remedy.of(look, CHECK_FIREWALL, _if_quorum_is_gone(seen))


def look_at_voters(seen: Situation) -> Remedy:
    names = join_names(seen.not_serving())
    return Remedy.of(f"run `keel mesh status` on {names}, and follow its hints")


def examine_etcd(_: Situation) -> Remedy:
    return Remedy.of("run `journalctl -u etcd` to see the reason", CHECK_FIREWALL)


def finish_reset(seen: Situation) -> Remedy:
    """The member on which the reset was run may be down, with the new cluster on its disk."""
    if seen.down():
        return start_or_replace(seen)
    return _reset(seen, "to finish the reset that has replaced this node's cluster")


# --- the signer and the certificates


def replace_signer(seen: Situation) -> Remedy:
    if seen.is_down():
        return start_or_replace(seen)
    keys = {*filter(None, [seen.etcd.signer_key]), *seen.removed_voters()}
    return _replace_removed(seen, keys, "to give the mesh a new signer")


def unblock_or_vote(seen: Situation) -> Remedy:
    name = seen.warning.subject
    view = seen.node.view
    command = commands.remove(view, find(view, name).key, ["--lost"], confirm=True)
    vote = run(command, on=Place.MAJORITY)
    unblock = run(f"keel mesh unblock {name}")
    return Remedy.of(when(Case.WANTED, [name], unblock), when(Case.LOST, [name], vote))


def join_as_new_member(seen: Situation) -> Remedy:
    signer = seen.warning.subject
    removal = _remove(seen, seen.running()[0])
    result = "the join reports the removal, and shows the next step"
    return when(Case.SIGNER, [signer], removal, _rejoin(signer), result)


def replace_root(seen: Situation) -> Remedy:
    signer = seen.etcd.signer
    command = f"keel mesh etcd replace-ca-now --confirm {signer or 'NAME'}"
    return Remedy.of(
        run(command, "to create a new root", on=signer or Place.SIGNER),
        "programs on other machines then need new certificates",
    )


def check_clock_or_replace_root(seen: Situation) -> Remedy:
    """A root is never renewed, so a root that was created with a wrong clock stays wrong."""
    check = "run `keel mesh doctor` first. If this node's clock is wrong, correct the clock"
    return Remedy.of(check, when(Case.CLOCK_RIGHT, (), replace_root(seen)))


def trust_signer(seen: Situation) -> Remedy:
    return signer_state.trust_signer(seen.etcd.signer or "")


# --- etcd's data


def restore_or_reset(seen: Situation) -> Remedy:
    start = (
        "otherwise start the other voters, because this node can copy the data only from a quorum"
    )
    return Remedy.of(IF_MISPLACED, start, _if_quorum_is_gone(seen))


def restore_or_recover(seen: Situation) -> Remedy:
    recover = run(RECOVER, "to copy it from the other members")
    return Remedy.of(IF_MISPLACED, when(Case.DATA_LOST, [seen.node.name], recover))


def recover_if_damaged(_: Situation) -> Remedy:
    look = "run `journalctl -u etcd` to see the reason"
    return Remedy.of(look, when(Case.DATA_DAMAGED, (), run(RECOVER)))


def recover_corrupt(seen: Situation) -> Remedy:
    """etcd itself has judged this data, which is the exception to N1."""
    return Remedy.of(run(RECOVER, on=seen.warning.subject), "the signer then clears the alarm")


def restore_newest_disk(_: Situation) -> Remedy:
    recover = when(Case.NO_NEWER_DISK, (), run("systemctl stop etcd"), run(RECOVER))
    return Remedy.of("restore the newest copy of the disk", recover)


def recover_or_leave(seen: Situation) -> Remedy:
    me = [seen.node.name]
    return Remedy.of(
        when(Case.WANTED, me, run(RECOVER, "to add it again with a copy of the cluster's data")),
        when(Case.UNWANTED, me, run(LEAVE, "to leave the mesh as well")),
    )


class Row(Struct, frozen=True):
    codes: Collection[str]
    applies: Callable[[Situation], object]
    remedy: Callable[[Situation], Remedy]


def always(_: Situation) -> bool:
    return True


NO_QUORUM = "etcd-no-quorum"
SILENCE = {*SILENT_MEMBER, "all-silent", NO_QUORUM}
NEED_MEMBERS = {*SILENCE, "etcd-waits"}
NEED_RESET = {NO_QUORUM, "etcd-down", "etcd-starting", "etcd-still-listed"}
NEED_RELAY = {*NEED_MEMBERS, "etcd-still-listed", "signer-lost"}
NEED_BLOCKED = {*NEED_RELAY, "member-blocked"}
EXPIRY = {"certificate-ends", "credential-ends", "root-not-valid"}
NEED_SIGNER = {*EXPIRY, "signer-lost", "etcd-no-fault-tolerance"}
NEED_ROOT = {*EXPIRY, NO_QUORUM, "etcd-down", "etcd-voter-silent"}
NEED_DATA = {"etcd-down", "etcd-failed"}

TABLE = (
    # This node is at fault, so its view of the other members means nothing.
    Row({*NEED_RELAY, *NEED_RESET, "node-removed", "etcd-removed"}, Situation.is_removed, leave),
    Row(SILENCE, Situation.has_no_network, repair_own_network),
    Row({"signer-moved"}, Situation.was_signer, join_as_new_member),
    # Members that may be running come back first, because every repair needs them (N2).
    Row(SILENT_MEMBER, Situation.is_heard, check_path),
    Row(NEED_RELAY, Situation.new_relay, reconnect),
    Row(NEED_RELAY, Situation.has_removed_relay, replace_removed_relay),
    Row(NEED_RELAY, Situation.lost_relays, bring_relay_back),
    Row(NEED_BLOCKED, Situation.blocked_voters, unblock_first),
    # No wait brings back what was removed or has expired.
    Row(NEED_RESET, Situation.needs_removed_voters, restart_without_removed),
    Row(NEED_SIGNER, Situation.has_no_signer, replace_signer),
    Row(NEED_ROOT, Situation.has_expired_root, replace_root),
    Row({"root-not-valid"}, always, check_clock_or_replace_root),
    Row({"etcd-waits"}, Situation.is_reset_unfinished, finish_reset),
    Row({"etcd-waits", "etcd-failed"}, Situation.distrusts_signer, trust_signer),
    # Enough voters respond, so the members that are down do not explain the lost quorum.
    Row({NO_QUORUM}, Situation.is_only_etcd_silent, examine_voters),
    Row({NO_QUORUM}, Situation.do_voters_respond, examine_etcd),
    # Members are silent.
    Row({"all-silent", NO_QUORUM}, Situation.may_be_forgotten, ask_if_forgotten),
    Row({*NEED_MEMBERS, "name-twice"}, Situation.is_half_replaced, replace_if_lost),
    Row({*NEED_MEMBERS, "name-twice", "rotation-waits"}, Situation.is_down, start_or_replace),
    Row(NEED_MEMBERS, Situation.reached_by_others, look_there),
    Row({"etcd-waits"}, Situation.awaits_stopped_etcd, look_at_voters),
    # A removal or a replacement has begun.
    Row({"name-twice"}, always, choose_namesake),
    Row({"etcd-still-listed"}, always, finish_removal),
    Row({"member-blocked"}, Situation.is_signer_blocked, unblock_or_vote),
    Row({"member-blocked"}, always, remove_or_unblock),
    # A member has lost etcd's data, or its place in the cluster.
    Row(NEED_DATA, Situation.has_lost_data_and_quorum, restore_or_reset),
    Row(NEED_DATA, Situation.has_lost_data, restore_or_recover),
    Row({"etcd-down"}, Situation.is_crashing, recover_if_damaged),
    Row({"etcd-corrupt"}, Situation.is_about_member, recover_corrupt),
    Row({"restored"}, always, restore_newest_disk),
    Row({"etcd-removed"}, always, recover_or_leave),
)


def row_for(seen: Situation) -> Row | None:
    return next(
        (row for row in TABLE if seen.warning.code in row.codes and row.applies(seen)), None
    )


def advise(seen: Situation) -> StatusWarning:
    """Return the warning with its next step."""
    row = row_for(seen)
    return with_remedy(seen.warning, row.remedy(seen)) if row else seen.warning
