"""Carries out `keel mesh replace`.

Invariants:
* (R1) Nothing changes before every responding survivor has consented (keel.mesh.recovery.consent).
* (R2) The dead members are removed first. From then on they cannot reach a survivor, and no later
  step waits for them.
* Each step finds out from the disk whether it is still needed. So the same command completes a run
  that was interrupted anywhere.
* The tokens are created last. A new machine therefore never joins a mesh without a signer or a
  quorum, and never meets the dead member under its own name.
* (R3) The successor of a relay is the exception to this order, if members are cut off without it.
  Its token is created first, and a later run does the rest (keel.mesh.replace.successor_first).
* (R4) Once that successor has joined, the command waits for the end of a temporary refusal. If the
  refusal remains, the command exits with 4, so that a program runs the command again.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from msgspec import Struct, structs

from keel.mesh import etcd_hooks
from keel.mesh.channel import broadcast, silence
from keel.mesh.etcd.ca import renew
from keel.mesh.etcd.cluster import member_removal, reset
from keel.mesh.etcd.signer import catch_up, export, record as signer_record
from keel.mesh.etcdstate import files as etcd_files
from keel.mesh.etcdstate.remedies import BEFORE_A_RESET
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.invite_state import InviteState, Successor
from keel.mesh.invite.token import MAX_ENDPOINTS, encode_token, parse_token
from keel.mesh.lifecycle import invite_cancellation, inviter
from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.members import Member, join_names
from keel.mesh.node import self_record, store, units
from keel.mesh.node.store import Node
from keel.mesh.reconcile import sync
from keel.mesh.recovery import consent, signer_escrow, takeover
from keel.mesh.replace import next_commands, survey as replace_survey
from keel.mesh.replace.successor_first import LostRelay
from keel.mesh.replace.survey import Order, Survey
from keel.mesh.replace.targets import Target
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.ports import Deadline, Host, attempts
from keel.results import rule_names
from keel.results.errors import DeadlinePassed, Exit, KeelError, Refused, after_change
from keel.results.outcome import Plan, Row, Waiting
from keel.results.remedy import NextCommand
from keel.spec.model import Spec
from keel.values.types import SigningKey

SURVEY_SECONDS = 30.0
"""A survey that is older when the operator confirms is repeated."""
CATCH_UP_SECONDS = 120.0
REPAIRING_PASS_SECONDS = 300.0
"""The takeover starts a tend, which has far more work than an ordinary one."""
WAIT_SECONDS = 3600.0
"""The time that a person gets for the next command on another machine."""
MAY_NEED_OPERATOR = (rule_names.REPLACE_BUSY, rule_names.RESET_UNREAD)
PASSING = (rule_names.REPLACE_OVERTAKEN, rule_names.REPLACE_NO_CONSENT, *MAY_NEED_OPERATOR)
"""A member that has just reconnected may be catching up, may lose its new path for a moment, or may
be finishing the same command."""


class Replaced(Struct, frozen=True, kw_only=True):
    found: Survey
    invites: tuple[InviteState, ...] = ()
    waiting: tuple[Waiting, ...] = ()
    """What the timers still have to do."""
    next_commands: tuple[NextCommand, ...] = ()


def replace(
    host: Host,
    spec: Spec,
    order: Order,
    confirm: Callable[[Survey], None],
    earlier: Survey | None = None,
) -> Replaced:
    """`confirm` shows the plan, and raises unless the operator accepts it.

    If the result has `found.must_wait`, nothing was removed yet (R3). Continue with `wait`.
    """
    host = silence.remembering(host)
    with host.locks.hold(host.paths.replace_lock, what="`keel mesh replace`"):
        node = store.require(host)
        may_have_consents = consent.in_force(host, node) == node.key
        try:
            found = replace_survey.begin(host, order)
            if found.is_finished:
                _release_earlier_run(host, found.node)
                return Replaced(found=found, next_commands=_commands_after_removal(host, found, ()))
            host.console.waiting("Synchronizing with the other members")
            _synchronize(host, spec, found.node)
            found = replace_survey.begin(host, order)  # The roster may have changed.
            found = replace_survey.with_keys(host, order, found, earlier)
            node, may_have_consents = found.node, True
            found = _agree(host, spec, order, _once(confirm), found)
            result = _carry_out(host, spec, order, found)
        except KeelError:
            if may_have_consents:
                _release_earlier_run(host, node)
            raise
        consent.release(host, found.node, found.survivors)
    return result


def _release_earlier_run(host: Host, node: Node) -> None:
    """Any member may have consented to an interrupted run (keel.mesh.recovery.consent)."""
    consent.release(host, node, store.others(node))


def _synchronize(host: Host, spec: Spec, node: Node) -> None:
    """Only exchange records, and leave the rest of a sync's work to the sync (R1)."""
    sync.exchange_rosters(host, spec, node, only=store.others(node))


def _agree(
    host: Host, spec: Spec, order: Order, confirm: Callable[[Survey], None], begun: Survey
) -> Survey:
    """Return a survey that the operator has confirmed, and the survivors have accepted (R1, R4)."""
    deadline = Deadline.after(host.clock, replace_survey.SYNC_SECONDS)
    reported: set[str] = set()
    while True:
        try:
            found = _confirmed_survey(host, spec, order, confirm, begun)
            consent.collect(host, found.node, found.survivors, found.request(consent.Stage.CONSENT))
        except Refused as refusal:
            if refusal.rule not in PASSING or not any(one.newcomer for one in begun.targets):
                raise
            if deadline.passed(host.clock):
                refusal.exit = Exit.INCOMPLETE
                raise
            _explain_wait(host, refusal, reported)
        else:
            return found
        host.console.waiting("Waiting until all members are ready")
        host.clock.sleep(replace_survey.PAUSE_SECONDS)
        silence.forget(host)
        _synchronize(host, spec, begun.node)


def _explain_wait(host: Host, refusal: Refused, reported: set[str]) -> None:
    """Name each cause once, because the cause may need the operator."""
    if refusal.summary() not in reported:
        reported.add(refusal.summary())
        has_hint = refusal.rule in (*MAY_NEED_OPERATOR, *replace_survey.NEEDS_MORE_MEMBERS)
        hint = f"\nhint: {refusal.remedy()}" if has_hint else ""
        host.console.say(f"Waiting, because {refusal.summary()}.{hint}")


def _once(confirm: Callable[[Survey], None]) -> Callable[[Survey], None]:
    """Return a `confirm` that skips a plan which the operator has already accepted."""
    accepted: list[tuple[Plan, list[Member]]] = []

    def confirm_new(found: Survey) -> None:
        if (plan(found), found.dead) not in accepted:
            confirm(found)
            accepted.append((plan(found), found.dead))

    return confirm_new


@after_change()
def wait(
    host: Host, spec: Spec, order: Order, confirm: Callable[[Survey], None], earlier: Survey
) -> Replaced:
    """Wait until the operator's commands on other machines have had an effect, then continue."""
    reported: set[str] = set()
    for _ in attempts(host.clock, WAIT_SECONDS, pause=replace_survey.PAUSE_SECONDS):
        try:
            found = replace_survey.survey(host, spec, order, earlier)
            if _stage(found) != _stage(earlier):
                return replace(host, spec, order, confirm, found)
            _refuse_lapsed(found)
        except Refused as refusal:
            # A member with a new path no longer counts as cut off, but may have missed the survey.
            if refusal.rule not in (*PASSING, *replace_survey.NEEDS_MORE_MEMBERS):
                raise
            _explain_wait(host, refusal, reported)
    raise DeadlinePassed("the replacement", "the commands on the other machines")


def _stage(found: Survey) -> tuple[SigningKey | None, bool] | None:
    """Return the facts on which the operator's next commands depend."""
    lost = found.lost_relay
    if lost is None or not found.must_wait:
        return None
    return lost.relay.newcomer.key if lost.relay.newcomer else None, lost.successor_responds


def _refuse_lapsed(found: Survey) -> None:
    """A token that the operator has cancelled must not be replaced unasked."""
    relay = found.lost_relay.relay if found.lost_relay else None
    if relay is not None and relay.invite is None and relay.newcomer is None:
        raise Refused(
            "invite-closed",
            f"the token for the new {relay.name} has expired or was cancelled",
            "run the same command again to create a new token",
        )


def plan(found: Survey) -> Plan:
    if found.must_wait and found.lost_relay is not None:
        return _plan_successor_first(found, found.lost_relay)
    capable = [member for member in found.dead if member.capable]
    take_over = "make this node the signer, with the same root certificate"
    new_root = "make this node the signer, with a new root certificate"
    restart = "start a new etcd cluster from this node's data, because the quorum is lost"
    return Plan.of(
        *_steps("sign-removal", found.dead, "remove {} from the mesh, permanently"),
        (found.signer_files is not None, "sign", "this node", take_over),
        (found.needs_new_root, "make-root", "this node", new_root),
        (found.needs_reset, "reset", "etcd", f"{restart}. {BEFORE_A_RESET}"),
        *_steps("etcd-member", capable, "remove {} from etcd, and revoke its certificates"),
        *_token_steps(found.awaited),
    )


def _plan_successor_first(found: Survey, lost: LostRelay) -> Plan:
    name, cut_off = lost.relay.name, join_names(member.display for member in lost.cut_off)
    return Plan.of(
        *_token_steps(one for one in found.awaited if one.name == name),
        (True, "wait", cut_off, f"wait until this node reaches {cut_off} through the new {name}"),
        *_steps("sign-removal", found.dead, "remove {} from the mesh, if no member reaches it"),
        (True, "repair", "etcd", "repair etcd and the signer, where that is needed"),
        *_token_steps(one for one in found.awaited if one.name != name),
    )


def _token_steps(awaited: Iterable[Target]) -> list[Row]:
    return [
        (True, "make-invite", one.name, f"print a token for the new {one.name}")
        if one.invite is None
        else (True, "show-invite", one.name, f"print the token for the new {one.name} again")
        for one in sorted(awaited, key=lambda one: one.invite is not None)
    ]


def _steps(action: str, members: Iterable[Member], text: str) -> list[Row]:
    return [(True, action, member.display, text.format(member.display)) for member in members]


def _confirmed_survey(
    host: Host, spec: Spec, order: Order, confirm: Callable[[Survey], None], earlier: Survey
) -> Survey:
    """A run that only prints the tokens again asks nothing."""
    found = replace_survey.survey(host, spec, order, earlier)
    while found.dead or found.needs_reset or found.takes_over:
        expiry = Deadline.after(host.clock, SURVEY_SECONDS)
        confirm(found)
        if not expiry.passed(host.clock):
            break
        confirmed = found
        found = replace_survey.survey(host, spec, order, confirmed)
        if plan(found) == plan(confirmed) and found.dead == confirmed.dead:
            break
    return found


def _carry_out(host: Host, spec: Spec, order: Order, found: Survey) -> Replaced:
    # The survey has only assumed these two changes (R1).
    _follow_newer_record(host, found)
    invite_cancellation.cancel_needless(host, found.node, ())
    # The relay's successor joins first, and reconnects the members (R3).
    if found.must_wait and found.lost_relay is not None:
        relay = found.lost_relay.relay
        invites = () if relay.newcomer else (_invite(host, spec, order, found, relay),)
        port = spec.network.wireguard.port
        commands = next_commands.while_cut_off(found, order, found.lost_relay, invites, port)
        return Replaced(found=found, invites=invites, next_commands=tuple(commands))
    if found.dead:
        _remove(host, spec, found)  # No later step then waits for a dead member (R2).
    with after_change(changed=bool(found.dead) or found.takes_over):
        return _repair(host, spec, order, found)


def _follow_newer_record(host: Host, found: Survey) -> None:
    """That record may name this node as the signer, which gets the key only in a later step."""
    try:
        signer_record.follow_newer(host)
    except Refused as refusal:
        if not (found.regains_key and refusal.rule == rule_names.SIGNER_KEY_MISSING):
            raise


def _repair(host: Host, spec: Spec, order: Order, found: Survey) -> Replaced:
    if found.signer_files is not None:
        export.take_over(host, found.signer_files)
        host.console.say("This node is now the signer.")
    elif found.needs_new_root and found.keys is not None:
        takeover.take_over_with_new_root(host, found.keys)
        host.console.say("This node is now the signer, with a new root certificate.")
    signer_record.follow(host)  # completes a takeover that was interrupted
    sync.sync(host, spec)  # a node that reached no member refuses requests until its next sync
    _catch_up(host)
    if found.needs_reset:
        with store.between_passes(host, REPAIRING_PASS_SECONDS):
            renew.renew(State(host))  # etcd cannot start with certificates of a replaced root
        silence.forget(host)  # A member that has just returned may have the newest log.
        reset.reset(host, store.require(host), ())
        host.console.say("etcd is running again, with this node's data.")
    waiting: list[Waiting] = []
    for target in found.targets:
        node = store.require(host)
        name = node.name_of(target.key)  # The plain name may belong to the new machine.
        waiting += member_removal.finish_removal(host, node, target.key, name).waiting
    with suppress(KeelError):  # the timer retries, and reports the error
        signer_escrow.maintain(State(host))
    invites = [_invite(host, spec, order, found, one) for one in found.awaited]
    units.trigger_tend(host)
    commands = _commands_after_removal(host, found, invites)
    return Replaced(
        found=found, invites=tuple(invites), waiting=tuple(waiting), next_commands=commands
    )


def _commands_after_removal(
    host: Host, found: Survey, invites: Sequence[InviteState]
) -> tuple[NextCommand, ...]:
    """Return the next commands. A repeated run names them too, as the first output may be lost."""
    is_signer = State(host).authority is not None
    return tuple(next_commands.after_removal(found, invites, is_signer=is_signer))


def _remove(host: Host, spec: Spec, found: Survey) -> None:
    """The members are offline, so dropping their peers cannot cut the operator off. That is why
    this is no pending network change."""
    with commit_confirm.changing(host) as node:
        records: list[bytes] = []
        for member in found.dead:
            if found.keys is None:
                node, raws = store.sign_removal(host, node, member.key)
                records += raws
            else:
                pairs = (node.identity.signing, found.keys.signing)
                now = host.clock.now()
                envelope = record_builder.new_key_removal(node.roster, *pairs, member.key, now=now)
                records.append(dsse.encode(envelope))
        node, _ = store.merge_locked(host, node, records)
        tunnel.update_peers(host, spec, node)
    broadcast.push_records(host, node, found.survivors, tuple(records))
    names = join_names(member.display for member in found.dead)
    host.console.say(f"Removed {names} from the mesh.")


def _catch_up(host: Host) -> None:
    """A new signer signs nothing until it has learned from the members what was signed."""
    if State(host).authority is None or etcd_files.load_restored(host) is None:
        return
    waiting: tuple[Waiting, ...] = ()
    for _ in attempts(host.clock, CATCH_UP_SECONDS, pause=2.0):
        host.console.waiting("Asking the other members which certificates they have")
        with store.between_passes(host, REPAIRING_PASS_SECONDS):
            waiting = catch_up.catch_up(State(host)).waiting
        if not waiting:
            return
        silence.forget(host)
    raise DeadlinePassed("the new signer's catch-up", waiting[0].waiting_for)


def _invite(host: Host, spec: Spec, order: Order, found: Survey, target: Target) -> InviteState:
    """Return the invite for the target's successor. An earlier invite is reused if it works."""
    if target.invite is not None:
        if not inviter.may_be_used(host, target.invite):
            return _with_current_endpoints(host, spec, target.invite)
        # This node has restarted and is cut off, so it would refuse the old token forever.
        invite_cancellation.cancel(host, spec, target.invite.invite)
    etcd = etcd_hooks.token_info(host, store.require(host))
    namesakes = tuple(one.key for one in found.targets if one.name == target.name and one != target)
    others = tuple(one.key for one in found.targets if one.name != target.name)
    successor = Successor(
        name=target.name,
        replaces=target.key,
        typed=order.names,
        namesakes=namesakes or None,
        others=others or None,
    )
    return inviter.make_invite(host, spec, etcd, successor=successor).state


def _with_current_endpoints(host: Host, spec: Spec, invite: InviteState) -> InviteState:
    """This node may have moved since it created the token. The earlier token stays valid."""
    endpoints = tuple(self_record.own_endpoints(host, spec))[:MAX_ENDPOINTS]
    if invite.token is None or not endpoints:
        return invite
    token = structs.replace(parse_token(invite.token), endpoints=endpoints)
    return structs.replace(invite, token=encode_token(token))
