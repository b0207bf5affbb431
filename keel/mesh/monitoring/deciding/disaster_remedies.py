"""The next step after every disaster, for the status, the doctor, the alerts and the page. Pure.

The first row of `TABLE` that matches a problem gives its remedy. A problem that matches no row is
no disaster, and keeps the text that it was found with.

The remedy of a typed command depends on its arguments, and is therefore beside that command: in
keel.mesh.replace.other_ways, keel.mesh.etcd.cluster.reset_checks, keel.mesh.etcd.signer.export,
keel.mesh.lifecycle.removal_policy and keel.mesh.lifecycle.stolen.

Invariants:
* A command that removes a member or discards data has a condition that only a person can judge,
  unless the command only completes what the operator has begun.
* (N1) A way to reach a member comes before its replacement, and a member behind a lost relay is not
  replaced before a new relay runs. Two groups that replaced each other would form two clusters.
* No command is to be typed on a removed member, and no member is told to replace itself.
* Every command that changes something is data. A remark names only commands that read, except in
  the remedies for a duplicate key and for another endpoint, which no program follows.
"""

from collections.abc import Callable, Collection

from msgspec import Struct

from keel.mesh.monitoring.deciding import (
    etcd_remedies as etcd,
    member_remedies as members,
)
from keel.mesh.monitoring.deciding.situation import Situation
from keel.mesh.monitoring.problems.catalog import with_remedy
from keel.mesh.monitoring.problems.codes import SILENT_MEMBER, SILENT_SITE, Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.results.remedy import Remedy
from keel.values.record_types import replace


class Row(Struct, frozen=True):
    codes: Collection[Code]
    applies: Callable[[Situation], object]
    remedy: Callable[[Situation], Remedy]
    likely: Callable[[Situation], str] | None = None
    """Returns the steps for the likely case, or "" if a display should show the whole remedy."""


def always(_: Situation) -> bool:
    return True


NO_QUORUM = Code.ETCD_NO_QUORUM
SILENCE = {*SILENT_MEMBER, *SILENT_SITE, Code.ALL_SILENT, NO_QUORUM}
NEED_MEMBERS = {*SILENCE, Code.ETCD_WAITS}
NEED_RESET = {NO_QUORUM, Code.ETCD_DOWN, Code.ETCD_STARTING, Code.ETCD_STILL_LISTED}
NEED_RELAY = {*NEED_MEMBERS, Code.ETCD_STILL_LISTED, Code.SIGNER_LOST}
NEED_BLOCKED = {*NEED_RELAY, Code.MEMBER_BLOCKED}
EXPIRY = {Code.CERTIFICATE_ENDS, Code.CREDENTIAL_ENDS, Code.ROOT_NOT_VALID}
NEED_SIGNER = {*EXPIRY, Code.SIGNER_LOST, Code.ETCD_NO_FAULT_TOLERANCE}
NEED_ROOT = {*EXPIRY, NO_QUORUM, Code.ETCD_DOWN, Code.ETCD_VOTER_SILENT}
NEED_DATA = {Code.ETCD_DOWN, Code.ETCD_FAILED}
NEED_RECORDS = {*NEED_RELAY, *NEED_RESET, *NEED_DATA, Code.ETCD_REMOVED}

TABLE = (
    # This node is at fault, so its view of the other members means nothing.
    Row(
        {*NEED_RELAY, *NEED_RESET, Code.NODE_REMOVED, Code.ETCD_REMOVED},
        Situation.is_removed,
        members.leave,
    ),
    Row({*SILENCE, Code.ETCD_DOWN}, Situation.has_local_cause, members.fix_earlier_findings),
    Row(SILENT_MEMBER, Situation.is_heard_by_doctor, members.examine_there),
    Row({Code.UDP_SILENT}, always, members.check_udp),
    Row({Code.WIREGUARD_KEY_TWICE}, Situation.has_copied_key, members.restore_own_key),
    Row({Code.WIREGUARD_KEY_TWICE}, always, members.join_with_new_keys),
    Row(SILENCE, Situation.has_no_network, members.repair_own_network),
    Row({*NEED_DATA, Code.ETCD_STARTING}, Situation.has_unusable_disk, members.repair_disk),
    Row(NEED_RECORDS, Situation.may_miss_records, members.sync_first),
    Row({Code.SIGNER_MOVED}, Situation.was_signer, etcd.join_as_new_member),
    # Members that may be running come back first, because every repair needs them (N1).
    Row(SILENT_MEMBER, Situation.is_heard, members.check_path),
    Row(NEED_RELAY, Situation.new_relay, members.reconnect),
    Row(NEED_RELAY, Situation.has_removed_relay, members.replace_removed_relay),
    Row(NEED_RELAY, Situation.lost_relays, members.bring_relay_back, members.likely_outage),
    Row(NEED_BLOCKED, Situation.blocked_voters, etcd.unblock_first),
    # No wait brings back what was removed or has expired.
    Row(NEED_RESET, Situation.needs_removed_voters, etcd.restart_without_removed),
    Row(
        {Code.ETCD_FAILED, Code.ETCD_DOWN, Code.RESTORED},
        Situation.lacks_root_key,
        etcd.restore_root_key,
    ),
    Row(NEED_SIGNER, Situation.has_no_signer, etcd.replace_signer),
    Row(NEED_ROOT, Situation.has_expired_root, etcd.replace_root),
    Row({Code.ROOT_NOT_VALID}, always, etcd.check_clock_or_replace_root),
    Row({Code.ETCD_WAITS}, Situation.is_reset_unfinished, etcd.finish_reset),
    Row({Code.ETCD_WAITS, Code.ETCD_FAILED}, Situation.distrusts_signer, etcd.trust_signer),
    # Enough voters respond, so the members that are down do not explain the lost quorum.
    Row({NO_QUORUM}, Situation.is_only_etcd_silent, etcd.examine_voters, etcd.likely_voters),
    Row({NO_QUORUM}, Situation.do_voters_respond, etcd.examine_etcd),
    # Members are silent.
    Row({Code.HOST_NAME_UNRESOLVED}, Situation.is_down, members.repair_name, members.likely_name),
    Row(
        {Code.ALL_SILENT, Code.SITE_CUT_OFF, NO_QUORUM},
        Situation.may_be_forgotten,
        members.ask_if_forgotten,
        members.likely_own_network,
    ),
    Row({*NEED_MEMBERS, Code.NAME_TWICE}, Situation.is_half_replaced, members.replace_if_lost),
    Row(
        {*NEED_MEMBERS, Code.NAME_TWICE, Code.ROTATION_WAITS},
        Situation.is_down,
        members.start_or_replace,
        members.likely_loss,
    ),
    Row(NEED_MEMBERS, Situation.reached_by_others, members.look_there),
    Row({Code.ETCD_WAITS}, Situation.awaits_stopped_etcd, etcd.look_at_voters),
    # A removal or a replacement has begun.
    Row({Code.NAME_TWICE}, always, members.choose_namesake),
    Row({Code.ETCD_STILL_LISTED}, always, etcd.finish_removal),
    Row({Code.MEMBER_BLOCKED}, always, members.remove_or_unblock),
    # A member has lost etcd's data, or its place in the cluster.
    Row(NEED_DATA, Situation.has_lost_data_and_quorum, etcd.restore_or_reset),
    Row(NEED_DATA, Situation.has_lost_data, etcd.restore_or_recover),
    Row({Code.ETCD_DOWN}, Situation.is_crashing, etcd.recover_if_damaged),
    Row({Code.ETCD_CORRUPT}, Situation.is_about_member, etcd.recover_corrupt),
    Row({Code.ETCD_DIVERGED}, Situation.is_stopped_as_diverged, etcd.recover_diverged),
    Row({Code.ETCD_DIVERGED}, always, etcd.restore_lost_keys),
    Row({Code.RESTORED}, Situation.has_lost_quorum, etcd.restore_disk_or_reset),
    Row({Code.RESTORED}, always, etcd.restore_newest_disk),
    Row({Code.ETCD_FAILED}, Situation.has_old_state, etcd.restore_cluster_file),
    Row({Code.ETCD_REMOVED}, always, etcd.recover_or_leave),
)


def row_for(seen: Situation) -> Row | None:
    return next(
        (row for row in TABLE if seen.warning.code in row.codes and row.applies(seen)), None
    )


def with_remedy_of_table(seen: Situation) -> Problem:
    """Return the warning with its next step."""
    row = row_for(seen)
    if row is None:
        return seen.warning
    remedy = etcd.with_undo_first(seen, etcd.with_room_first(seen, row.remedy(seen)))
    problem = with_remedy(seen.warning, members.with_old_key_last(seen, remedy))
    return replace(problem, likely=row.likely(seen) if row.likely else "")
