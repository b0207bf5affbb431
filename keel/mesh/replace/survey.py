"""Finds out what `keel mesh replace` has to do, and refuses whatever it could not finish.

The dry run and the real run use the same survey. It changes no member and stops no service.
"""

from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from msgspec import Struct

from keel.mesh.channel import broadcast, rpc, silence
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.cluster import member_removal, reset
from keel.mesh.etcd.credentials import commands as credentials
from keel.mesh.etcd.signer import (
    catch_up,
    export,
    record as signer_record,
    state as signer_state,
    succession,
)
from keel.mesh.etcd.signer.state import SignerState
from keel.mesh.etcdpki.ledger import valid_credentials
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.signer import has_lost_key, signer_member, signer_of, verified_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle import invite_cancellation, inviter
from keel.mesh.membership import record_builder
from keel.mesh.membership.members import Member, list_names, short_list
from keel.mesh.membership.records import REPLACEMENT, SignerCopy
from keel.mesh.node import removed, self_record, store
from keel.mesh.node.catch_up import is_catching_up
from keel.mesh.node.store import Node
from keel.mesh.reach.tolerance import LastPath
from keel.mesh.recovery import consent, key as recovery_key, takeover
from keel.mesh.recovery.key import Unlocked
from keel.mesh.recovery.signer_escrow import Opened
from keel.mesh.replace import lost_signer, other_ways, successor_first, targets as replace_targets
from keel.mesh.replace.other_ways import Retry
from keel.mesh.replace.successor_first import LostRelay
from keel.mesh.replace.targets import Target
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host, attempts
from keel.results import rule_names
from keel.results.errors import PeerError, Refused
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import SigningKey

NEEDS_MORE_MEMBERS = (rule_names.RESET_SILENT, rule_names.REPLACE_TOO_FEW)
"""The refusals that end when the members that are cut off have reconnected."""
SYNC_SECONDS = 90.0
"""A member that has just reconnected refuses requests until its sync, which waits for the dead."""
PAUSE_SECONDS = 5.0
"""A member limits the rate of these requests (keel.mesh.channel.limits)."""


class Order(Struct, frozen=True, kw_only=True):
    """The command line."""

    names: tuple[str, ...]
    key_file: Path | None = None
    open_files: Callable[[], Opened] | None = None
    """Opens the files that --from names. It may ask for a passphrase."""
    options: tuple[str, ...] = ()
    """The options to repeat in the next command."""


class Survey(Struct, frozen=True, kw_only=True):
    node: Node
    """This node, with the dead members left out of `store.others`."""
    targets: tuple[Target, ...]
    retry: Retry
    survivors: tuple[Member, ...] = ()
    """The other members that respond."""
    keys: Unlocked | None = None
    signer_files: SignerState | None = None
    """Set if this node has to become the signer, and has the old signer's files."""
    regains_key: bool = False
    """Whether this node is that signer itself, and has lost the root's key."""
    needs_new_root: bool = False
    """Whether this node has to become the signer without those files."""
    outdated_copy: SignerCopy | None = None
    """Set if `signer_files` come from a copy that was not the signer's newest."""
    needs_reset: bool = False
    credentials: tuple[tuple[str, str], ...] = ()
    """The programs' credentials that die with the members, as (member, program)."""
    unreachable: Mapping[SigningKey, LastPath] = {}
    """The silent members that may be running, the dead members among them."""
    lost_relay: LostRelay | None = None
    """Set while members are cut off that the successor of their relay can bring back."""
    must_wait: bool = False
    """Whether those members are needed first. The signer and etcd are then not surveyed."""
    is_finished: bool = False
    """Whether the new machines have joined, and nothing is left to repair."""

    @property
    def dead(self) -> list[Member]:
        """The members that are still to be removed."""
        return [target.member for target in self.targets if target.member]

    @property
    def awaited(self) -> list[Target]:
        """One target for each name under which no new machine has joined yet."""
        return list({one.name: one for one in self.targets if one.newcomer is None}.values())

    @property
    def uninvited(self) -> list[Target]:
        """The targets for which a token is still to be created."""
        return [one for one in self.awaited if one.invite is None]

    @property
    def takes_over(self) -> bool:
        return self.signer_files is not None or self.needs_new_root

    @property
    def have_joined(self) -> bool:
        """Whether each member is removed, and its new machine has joined."""
        return all(target.newcomer and not target.member for target in self.targets)

    def request(self, stage: consent.Stage) -> consent.AskReplacement:
        dead = tuple(member.key for member in self.dead)
        # Two members that were cut off from each other may both have a token. Neither objects.
        names = tuple(target.name for target in self.uninvited)
        return consent.AskReplacement(stage=stage, dead=dead, names=names)


def begin(host: Host, order: Order) -> Survey:
    """The first part of the survey. It asks only the signer, and only if nothing is left to do."""
    node = store.require(host)
    removed.refuse_removed(host, node)
    commit_confirm.refuse_pending(host)
    invites, now = invite_cancellation.as_if_cancelled(host, node), host.clock.now()
    has_key, has_export = order.key_file is not None, order.open_files is not None
    retry = Retry(view=node.view, dead=(), has_key=has_key, has_export=has_export)
    try:
        targets = tuple(replace_targets.resolve(node.roster, node.view, invites, order.names, now))
    except Refused as refusal:
        if refusal.rule != rule_names.MEMBER_AMBIGUOUS:
            raise
        raise other_ways.names_several(refusal, node, retry, order.names) from None
    retry = replace(retry, dead=tuple(target.key for target in targets))
    keys = set(retry.dead)
    if node.key in keys:
        raise other_ways.names_this_node(node, retry)
    found = Survey(
        node=replace(node, suspended=node.suspended | keys), targets=targets, retry=retry
    )
    state = _state(host, node)
    if not found.have_joined or _needs_repair(state, keys):
        return found
    lost_signer.refuse_silent(state)
    return replace(found, is_finished=True)


def _state(host: Host, node: Node) -> State:
    """The signer may have moved since the last tend."""
    return succession.up_to_date(State(host, node))


def _needs_repair(state: State, removed_keys: Collection[SigningKey]) -> bool:
    """A machine can join under a dead member's name before the signer and etcd are repaired."""
    addresses = set(map(state.node.roster.founding.address_of, removed_keys))
    return (
        lost_signer.is_dead(state)
        or lost_signer.is_taking_over(state)
        or not addresses.isdisjoint(member_removal.recorded(state))
        or reset.is_in_progress(state.host, state.node)
    )


def with_keys(host: Host, order: Order, found: Survey, earlier: Survey | None) -> Survey:
    """A repeated survey reuses the keys of the `earlier` one, because a pipe can be read once."""
    if earlier is not None and earlier.node.view.recovery_key == found.node.view.recovery_key:
        return replace(found, keys=earlier.keys)
    if order.key_file is not None:
        return replace(found, keys=recovery_key.unlock(host, found.node, order.key_file))
    return found


def survey(host: Host, spec: Spec, order: Order, earlier: Survey | None = None) -> Survey:
    host = silence.remembering(host)
    found = begin(host, order)
    if found.is_finished:
        return found
    node = found.node
    inviter.check_may_invite(host, spec, count=len(found.uninvited))
    found = with_keys(host, order, found, earlier)
    if earlier is not None and earlier.must_wait and earlier.lost_relay is not None:
        host.console.waiting(earlier.lost_relay.progress)
    elif found.dead:
        host.console.waiting(f"Checking that {short_list(found.dead)} cannot be reached")
    try:
        found = replace(found, survivors=_ask_members(host, found))
    except Refused as refusal:
        if refusal.rule != rule_names.REPLACE_ANSWERS:
            raise
        signer = lost_signer.last_signer(State(host, node))
        raise other_ways.names_living(refusal, node, found.retry, signer) from None
    unreachable = successor_first.unreachable(host, node, found.survivors)
    lost = successor_first.find(node, found.targets, found.survivors, unreachable)
    found = replace(found, unreachable=unreachable, lost_relay=lost)
    if lost is None:
        return _survey_repairs(host, found, order)
    if successor_first.may_finish(_state(host, node), lost, found.survivors):
        try:
            return _survey_repairs(host, found, order)
        except Refused as refusal:
            if refusal.rule not in NEEDS_MORE_MEMBERS:
                raise
    successor_first.refuse_useless_successor(host, node, lost)
    _refuse_without_key(host, found, order, lost)
    return replace(found, must_wait=True)


def _refuse_without_key(host: Host, found: Survey, order: Order, lost: LostRelay) -> None:
    """Ask for the recovery key now, instead of after the operator's work on the other machines.

    A mesh without a key can add one only when its senior member is no longer cut off.
    """
    node = found.node
    senior = node.view.by_key(record_builder.senior_member(node.roster))
    if found.keys is not None or (node.view.recovery_key is None and senior in lost.cut_off):
        return
    state = _state(host, node)
    if _signer_is_dead(state, found) and order.open_files is None:
        raise other_ways.without_signer_files(node, found.retry, _signer_name(state))
    _refuse_without_right(found)


def _survey_repairs(host: Host, found: Survey, order: Order) -> Survey:
    """Find out what etcd and the signer need."""
    found = replace(found, needs_reset=_needs_reset(host, found))
    found = _find_signer_files(host, found, order)
    _refuse_without_right(found)
    if found.have_joined and not found.needs_reset and not found.takes_over:
        lost_signer.refuse_silent(_state(host, found.node))
    return replace(found, credentials=_lost_credentials(host, found))


def _needs_reset(host: Host, found: Survey) -> bool:
    """Whether etcd has lost its quorum permanently. Refused if this node cannot reset it."""
    node = found.node
    if not any(node.was_capable(target.key) for target in found.targets):
        return False
    state = _state(host, node)
    if state.cluster.stage is not Stage.FORMED and not reset.is_in_progress(host, node):
        if (voter := _voter_without_leader(state)) is None:
            return False
        if not reset.has_log(host):
            raise other_ways.without_data(found.retry, voter)
    dead = [member.key for member in found.dead]
    surveyed = reset.survey(host, node, dead, found.retry.command, assumed=state)
    refusal = surveyed.refusal
    if refusal is None:
        return True
    if refusal.rule in (rule_names.RESET_HAS_LEADER, rule_names.RESET_HAS_QUORUM):
        return False
    if refusal.rule == rule_names.RESET_NO_SIGNER and _signer_is_dead(state, found):
        return True
    fallen_silent = [one for one in found.survivors if surveyed.states.get(one) == "silent"]
    if refusal.rule == rule_names.RESET_SILENT and fallen_silent:
        raise Refused(
            rule_names.REPLACE_NO_CONSENT,
            f"{list_names(fallen_silent)} responded at first, but did not report the state of etcd",
            "wait a few seconds, then run the same command again",
        )
    # The silent member may be blocked.
    if refusal.rule == rule_names.RESET_SILENT and _offline(found):
        raise other_ways.without_quorum(found.retry, _maybe_dead(found))
    raise refusal


def _lost_credentials(host: Host, found: Survey) -> tuple[tuple[str, str], ...]:
    """Read the signer's ledger, or else ask the signer. An offline signer gives an empty list."""
    dead = {member.key: member.name for member in found.dead if member.capable}
    signer = signer_member(_state(host, found.node))
    issued: list[tuple[SigningKey, str | None]] = []
    if found.signer_files is not None:
        copied = found.signer_files
        merged = signer_state.with_own_ledger(host, copied) if found.regains_key else copied
        ledger = signer_state.ledger_of(host, merged)
        issued += (
            (line.ed25519, line.name) for line in valid_credentials(ledger, host.clock.now())
        )
    elif dead and signer not in (None, *_offline(found), *found.dead):
        listed, _ = credentials.ask_list(host, found.node, signer)
        issued += ((one.member, one.name) for one in listed)
    return tuple(sorted({(dead[key], name) for key, name in issued if key in dead and name}))


def _ask_members(host: Host, found: Survey) -> tuple[Member, ...]:
    """Check, here and on every survivor at the same time, that the dead members are offline."""
    node, asked = found.node, found.request(consent.Stage.CHECK)
    consent.check(host, node, node.key, asked)
    for _ in attempts(host.clock, SYNC_SECONDS, pause=PAUSE_SECONDS):
        silence.forget(host)  # This request decides which members count as survivors.
        replies = rpc.call_all(
            host,
            node,
            dict.fromkeys(store.others(node), asked),
            REPLACEMENT,
            consent.Agreed,
            meanwhile=lambda: consent.refuse_living(host, node, asked.dead),
        )
        behind = [member for member, reply in replies.items() if is_catching_up(reply)]
        if not behind:
            break
        host.console.waiting(f"Waiting for {short_list(behind)} to synchronize")
    responding = broadcast.answered(replies)
    for member in responding:
        reply = replies[member]
        if isinstance(reply, PeerError):
            raise consent.objection(reply)
    return responding


def _offline(found: Survey) -> list[Member]:
    """The members that can run etcd, do not respond, and were not declared dead."""
    capable = health_probe.capable_others(found.node)
    return [member for member in capable if member not in found.survivors]


def _maybe_dead(found: Survey) -> list[Member]:
    """The offline members that a hint may name as dead: a silent relay, not those behind it."""
    offline = _offline(found)
    return [member for member in offline if member.key not in found.unreachable] or offline


def _voter_without_leader(state: State) -> Member | None:
    """Return another member of the cluster, unless one of them has a leader."""
    answers = health_probe.probe_capable(state)
    voters = [member for member, answer in answers.items() if answer.stage is Stage.FORMED]
    has_leader = any(answer.sees_leader for answer in answers.values())
    return voters[0] if voters and not has_leader else None


def _signer_is_dead(state: State, found: Survey) -> bool:
    return lost_signer.is_dead(state, [target.key for target in found.targets])


def _signer_name(state: State) -> str:
    return state.node.name_of(signer_of(state) or state.node.key)


def _find_signer_files(host: Host, found: Survey, order: Order) -> Survey:
    """If the signer is dead, get its files, and check that this node can sign with them."""
    state = _state(host, found.node)
    if has_lost_key(state):
        return _find_own_files(state, found, order)
    if not _signer_is_dead(state, found):
        return found
    may_sign = state.roots and self_record.is_capable(host, state.spec)
    if verified_signer(state) is None or not may_sign:
        lost_signer.refuse_without_root(
            state, found.retry, found.survivors, is_futile=found.have_joined
        )
        return found  # etcd has died altogether, and only the mesh is left
    # No other member can reset etcd, and a new root is safe, because it revives no replaced root.
    must_act = found.needs_reset and found.keys is not None and order.open_files is None
    try:
        is_behind = takeover.check_behind(state, found.retry.command(), may_make_root=must_act)
    except Refused:
        # Another operator's command may have made that change just now. Its refusal says so.
        asked = found.request(consent.Stage.CHECK)
        consent.check(host, store.require(host), found.node.key, asked)
        raise
    if order.open_files is None and found.keys is None:
        raise other_ways.without_signer_files(found.node, found.retry, _signer_name(state))
    found = found if is_behind else _with_files(state, found, order)
    found = replace(found, needs_new_root=found.signer_files is None)
    skip = signer_record.SKIPPED_EPOCHS
    if found.signer_files is None:
        export.next_generation(host, found.node, skip)  # refuses if no number is left
    else:
        try:
            signer_record.draft_takeover(host, found.node, found.signer_files, skip=skip)
        except Refused as refusal:
            if refusal.rule != rule_names.SIGNER_STATE or order.open_files is None:
                raise
            raise other_ways.with_unusable_export(refusal, found.node, found.retry) from None
    _refuse_too_few(found)
    return found


def _find_own_files(state: State, found: Survey, order: Order) -> Survey:
    """This signer has lost the root's key, for example in a restore. Open a copy of its files.

    The signer takes over from itself, like any other survivor. So it accepts only the key of a root
    that the newest signing record trusts.
    """
    node = found.node
    found = _with_files(state, found, order)
    if found.signer_files is None:
        if node.view.recovery_key and any(node.was_capable(one.key) for one in found.targets):
            raise other_ways.without_own_key(node, found.retry, found.survivors)
        return found
    signer_record.root_for_takeover(state.host, node, found.signer_files)  # refuses another root
    takeover.check_behind(state, found.retry.command(), may_make_root=False)
    _refuse_too_few(found)
    return replace(found, regains_key=True)


def _with_files(state: State, found: Survey, order: Order) -> Survey:
    """Add the signer's files from --from, or else those that --key opens, if there are any."""
    opened: Opened | None
    if order.open_files is not None:
        opened = order.open_files()
    elif found.keys is None or (opened := takeover.find_copy(state, found.keys)) is None:
        return found
    outdated = None if opened.is_newest else opened.record
    keys = found.keys or opened.keys  # The recovery key in --from also removes the members.
    return replace(found, signer_files=opened.state, outdated_copy=outdated, keys=keys)


def _refuse_too_few(found: Survey) -> None:
    """A new signer must hear from most members before it signs."""
    if not catch_up.is_enough(_offline(found), health_probe.capable_others(found.node)):
        raise other_ways.too_few(found.retry, _maybe_dead(found))


def _refuse_without_right(found: Survey) -> None:
    node = found.node
    if found.keys is not None:
        return
    rights = {
        member: record_builder.right_to_remove(node.roster, node.key, member.key)
        for member in found.dead
    }
    if foreign := [member for member in rights if rights[member] is record_builder.Right.NONE]:
        raise other_ways.without_right(node, found.retry, foreign)
