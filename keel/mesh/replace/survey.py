"""Finds out what `keel mesh replace` has to do, and refuses whatever it could not finish.

The dry run and the real run use the same survey. It changes no member and stops no service.
"""

from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from msgspec import Struct

from keel.errors import PeerError, Refused
from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.cluster import member_removal, reset
from keel.mesh.etcd.credentials import commands as credentials
from keel.mesh.etcd.signer import catch_up, export, record as signer_record, state as signer_state
from keel.mesh.etcd.signer.state import SignerState
from keel.mesh.etcdpki.ledger import valid_credentials
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.signer import signer_member, signer_of, verified_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.lifecycle import inviter
from keel.mesh.membership import record_builder
from keel.mesh.membership.members import Member, list_names, short_list
from keel.mesh.membership.records import REPLACEMENT, SignerCopy
from keel.mesh.node import removed, store
from keel.mesh.node.store import Node
from keel.mesh.recovery import consent, key as recovery_key, takeover
from keel.mesh.recovery.key import Unlocked
from keel.mesh.replace import lost_signer, other_ways, targets as replace_targets
from keel.mesh.replace.targets import Target
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.record_types import replace
from keel.spec.model import Spec
from keel.types import SigningKey


class Order(Struct, frozen=True, kw_only=True):
    """The command line."""

    names: tuple[str, ...]
    key_file: Path | None = None
    read_export: Callable[[], SignerState] | None = None
    """Reads the files that --from names. It may ask for a passphrase."""


class Survey(Struct, frozen=True, kw_only=True):
    node: Node
    """This node, with the dead members left out of `store.others`."""
    targets: tuple[Target, ...]
    survivors: tuple[Member, ...] = ()
    """The other members that respond."""
    keys: Unlocked | None = None
    signer_files: SignerState | None = None
    """Set if this node has to become the signer, and has the old signer's files."""
    needs_new_root: bool = False
    """Whether this node has to become the signer without those files."""
    outdated_copy: SignerCopy | None = None
    """Set if `signer_files` come from a copy that was not the signer's newest."""
    needs_reset: bool = False
    credentials: tuple[tuple[str, str], ...] = ()
    """The programs' credentials that die with the members, as (member, program)."""
    is_finished: bool = False
    """Whether the new machines have joined, and nothing is left to repair."""

    @property
    def dead(self) -> list[Member]:
        """The members that are still to be removed."""
        return [target.member for target in self.targets if target.member]

    @property
    def takes_over(self) -> bool:
        return self.signer_files is not None or self.needs_new_root

    @property
    def have_joined(self) -> bool:
        """Whether each member is removed, and its new machine has joined."""
        return all(target.newcomer and not target.member for target in self.targets)

    def request(self, stage: consent.Stage) -> consent.AskReplacement:
        dead = tuple(member.key for member in self.dead)
        names = tuple(target.name for target in self.targets if target.newcomer is None)
        return consent.AskReplacement(stage=stage, dead=dead, names=names)


def begin(host: Host, names: Sequence[str]) -> Survey:
    """The first part of the survey. It asks only the signer, and only if nothing is left to do."""
    node = store.require(host)
    removed.refuse_removed(host, node)
    commit_confirm.refuse_pending(host)
    invites, now = load_invites(host), host.clock.now()
    targets = tuple(replace_targets.resolve(node.roster, node.view, invites, names, now))
    keys = {target.key for target in targets}
    if node.key in keys:
        raise Refused(
            "replace-self",
            f"this node is {node.name}, and cannot replace itself",
            "run this command on a surviving member. To retire this machine, run `keel mesh leave`",
        )
    found = Survey(node=replace(node, suspended=node.suspended | keys), targets=targets)
    state = State(host, node)
    if not found.have_joined or _needs_repair(state, keys):
        return found
    lost_signer.refuse_silent(state)
    return replace(found, is_finished=True)


def _needs_repair(state: State, removed_keys: Collection[SigningKey]) -> bool:
    """A machine can join under a dead member's name before the signer and etcd are repaired."""
    addresses = set(map(state.node.roster.founding.address_of, removed_keys))
    return (
        lost_signer.is_dead(state)
        or lost_signer.is_taking_over(state)
        or not addresses.isdisjoint(member_removal.recorded(state))
        or reset.is_in_progress(state.host, state.node)
    )


def survey(host: Host, spec: Spec, order: Order, earlier: Survey | None = None) -> Survey:
    """A repeated survey reuses the keys of the `earlier` one, because a pipe can be read once."""
    found = begin(host, order.names)
    if found.is_finished:
        return found
    node = found.node
    uninvited = [one for one in found.targets if one.invite is None and one.newcomer is None]
    inviter.check_may_invite(host, spec, count=len(uninvited))
    if earlier is not None and earlier.node.view.recovery_key == node.view.recovery_key:
        found = replace(found, keys=earlier.keys)
    elif order.key_file is not None:
        found = replace(found, keys=recovery_key.unlock(host, node, order.key_file))
    try:
        found = replace(found, survivors=_ask_members(host, found))
    except Refused as refusal:
        raise lost_signer.explain_namesake(refusal, State(host, node), order.names) from None
    if found.keys is not None:
        recovery_key.refuse_older_members(host, node, found.survivors)
    found = replace(found, needs_reset=_needs_reset(host, found, order))
    found = _find_signer_files(host, found, order)
    _refuse_without_right(found)
    if found.have_joined and not found.needs_reset and not found.takes_over:
        lost_signer.refuse_silent(State(host, node))
    return replace(found, credentials=_lost_credentials(host, found))


def _needs_reset(host: Host, found: Survey, order: Order) -> bool:
    """Whether etcd has lost its quorum permanently. Refused if this node cannot reset it."""
    node = found.node
    if not any(member_removal.was_capable(node, target.key) for target in found.targets):
        return False
    state = State(host, node)
    if state.cluster.stage is not Stage.FORMED and not reset.is_in_progress(host, node):
        _refuse_outside_cluster(state)
        return False
    refusal = reset.survey(host, node, [member.key for member in found.dead]).refusal
    if refusal is None:
        return True
    if refusal.rule in ("reset-has-leader", "reset-has-quorum"):
        return False
    if refusal.rule == "reset-no-signer" and _signer_is_dead(state, found):
        return True
    raise other_ways.for_reset(refusal, order.names, _offline(found))


def _lost_credentials(host: Host, found: Survey) -> tuple[tuple[str, str], ...]:
    """Read the signer's ledger, or else ask the signer. An offline signer gives an empty list."""
    dead = {member.key: member.name for member in found.dead if member.capable}
    issued: list[tuple[SigningKey, str | None]] = []
    if found.signer_files is not None:
        ledger = signer_state.ledger_of(host, found.signer_files)
        issued += (
            (line.ed25519, line.name) for line in valid_credentials(ledger, host.clock.now())
        )
    elif dead and signer_member(State(host, found.node)) not in (
        None,
        *_offline(found),
        *found.dead,
    ):
        issued += ((one.member, one.name) for one in credentials.ask_list(host, found.node)[0])
    return tuple(sorted({(dead[key], name) for key, name in issued if key in dead and name}))


def _ask_members(host: Host, found: Survey) -> tuple[Member, ...]:
    """Check, here and on every survivor at the same time, that the dead members are offline."""
    node, asked = found.node, found.request(consent.Stage.CHECK)
    consent.check(host, node, node.key, asked)
    current = [member for member in store.others(node) if member.speaks(REPLACEMENT)]
    older = [member for member in store.others(node) if member not in current]
    if found.dead:
        host.console.waiting(f"Checking that {short_list(found.dead)} cannot be reached")
    replies = rpc.call_all(
        host,
        node,
        dict.fromkeys(current, asked),
        REPLACEMENT,
        consent.Agreed,
        meanwhile=lambda: consent.refuse_living(host, node, asked.dead),
    )
    responding = broadcast.answered(replies)
    for member in responding:
        reply = replies[member]
        if isinstance(reply, PeerError):
            raise consent.objection(reply)
    return (*responding, *broadcast.answered(broadcast.ping(host, node, older)))


def _offline(found: Survey) -> list[Member]:
    """The members that can run etcd, do not respond, and were not declared dead."""
    capable = health_probe.capable_others(found.node)
    return [member for member in capable if member not in found.survivors]


def _refuse_outside_cluster(state: State) -> None:
    """Only a member of the cluster can reset it."""
    answers = health_probe.probe_capable(state)
    voters = [member for member, answer in answers.items() if answer.stage is Stage.FORMED]
    if voters and not any(answer.sees_leader for answer in answers.values()):
        raise Refused(
            "replace-not-in-cluster",
            "etcd has no leader, and this node has none of its data",
            f"run the same command on {voters[0].display}",
        )


def _signer_is_dead(state: State, found: Survey) -> bool:
    return lost_signer.is_dead(state, [target.key for target in found.targets])


def _find_signer_files(host: Host, found: Survey, order: Order) -> Survey:
    """If the signer is dead, get its files, and check that this node can sign with them."""
    state = State(host, found.node)
    if not _signer_is_dead(state, found):
        return found
    if verified_signer(state) is None or not state.roots:
        lost_signer.refuse_without_root(state, found.survivors, is_futile=found.have_joined)
        return found  # etcd has died altogether, and only the mesh is left
    # No other member can reset etcd, and a new root brings no replaced root back.
    must_act = found.needs_reset and found.keys is not None and order.read_export is None
    try:
        is_behind = takeover.check_behind(state, may_make_root=must_act)
    except Refused:
        # Another operator's command may have made that change just now. Its refusal says so.
        asked = found.request(consent.Stage.CHECK)
        consent.check(host, store.require(host), found.node.key, asked)
        raise
    if order.read_export is not None:
        found = replace(found, signer_files=order.read_export())
    elif found.keys is not None:
        if is_behind or (opened := takeover.find_copy(state, found.keys)) is None:
            takeover.refuse_older_members(state)
            found = replace(found, needs_new_root=True)
        else:
            outdated = None if opened.is_newest else opened.record
            found = replace(found, signer_files=opened.state, outdated_copy=outdated)
    else:
        signer = found.node.name_of(signer_of(state) or found.node.key)
        raise other_ways.without_signer_files(found.node, signer, needs_reset=found.needs_reset)
    skip = signer_record.SKIPPED_EPOCHS
    if found.signer_files is None:
        export.next_generation(host, found.node, skip)  # refuses if no number is left
    else:
        signer_record.draft_takeover(host, found.node, found.signer_files, skip=skip)
    offline = _offline(found)
    if not catch_up.is_enough(offline, health_probe.capable_others(found.node)):
        raise Refused(
            "replace-too-few",
            "a new signer needs to hear from more than half of the other members that can run etcd",
            f"bring {list_names(offline)} online, or name that member as dead too."
            f" {other_ways.BEHIND_NAT}",
        )
    return found


def _refuse_without_right(found: Survey) -> None:
    node = found.node
    if found.keys is not None:
        return
    rights = {
        member: record_builder.right_to_remove(node.roster, node.key, member.key)
        for member in found.dead
    }
    if foreign := [member for member in rights if rights[member] is record_builder.Right.NONE]:
        raise other_ways.without_right(
            node,
            foreign,
            found.dead,
            found.survivors,
            needs_reset=found.needs_reset,
            needs_signer=found.signer_files is not None,
        )
