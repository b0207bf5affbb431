"""Decides whether `keel mesh remove` removes a member, votes on it, or only blocks it. Pure.

Invariants:
* A node signs a removal only if it has the right to: it admitted the member, or the two are trust
  roots of each other. A node removes itself only with `keel mesh leave`.
* Without that right, the command blocks the member on this node. With --vote or --lost it also
  casts a vote. In a mesh with a recovery key, a vote is refused, because it would not count.
* A signer that responds is neither removed nor blocked, because no other member can issue, renew or
  revoke certificates. A lost signer is removed only by votes, so that no single member decides
  that. The recovery key may remove any other member, even the signer.
* --lost is refused for a member that responds.
"""

from enum import StrEnum

from msgspec import Struct

from keel.errors import Refused
from keel.majority import majority_of
from keel.mesh.membership import commands
from keel.mesh.membership.record_builder import Right
from keel.mesh.membership.votes import Tally
from keel.mesh.node.pending_change import WINDOW_SECONDS, Means
from keel.outcome import Plan
from keel.remedy import Case, Remedy, run, when

TELL = "tell-members"
WITH_KEY = "with the recovery key in FILE"


class Mode(StrEnum):
    PLAIN = "plain"
    VOTE = "vote"
    LOST = "lost"  # like VOTE, for a permanently lost member, which must not respond


class RemovalView(Struct, frozen=True, kw_only=True):
    """What this node knows about the member that is to be removed."""

    is_self: bool
    name: str
    right: Right
    is_signer: bool
    answers: bool  # the member is pinged only with --lost
    blocked: bool
    voted: bool  # this node has voted on the member, among the current members
    listed: bool  # the member is in the etcd cluster
    has_recovery_key: bool = False  # then votes do not count
    admitter: str = ""
    exact_name: str  # cannot mean an earlier member of that name
    replace_command: str


def decide(view: RemovalView, mode: Mode) -> Means:
    name = view.name
    if view.is_self:
        raise Refused(
            "remove-self",
            f"cannot remove {name}: {name} is this node",
            "run `keel mesh leave` to remove this node from the mesh",
        )
    if view.right is Right.RECOVERY_KEY:
        return Means.REMOVAL  # even the signer, whose keys the recovery key can restore
    if view.is_signer and view.answers and mode is Mode.LOST:
        raise Refused(
            "remove-holder",
            f"cannot remove {name} as lost: {name} is responding, and is the signer",
            or_stolen(view, _retire_signer(view)),
        )
    if view.is_signer and mode is not Mode.LOST:
        raise Refused(
            "remove-holder",
            f"cannot remove {name}: {name} is the signer, which issues etcd's certificates",
            or_stolen(view, Remedy.of(_retire_signer(view), _replace_if_lost(view))),
        )
    if mode is Mode.LOST and view.answers:
        anyway = when(Case.UNWANTED, (name,), run(_remove_command(view)))
        raise Refused(
            "lost-answers",
            f"cannot remove {name} as lost: {name} is responding",
            Remedy.of("check the name", anyway),
        )
    if view.right is not Right.NONE and not view.is_signer:
        return Means.REMOVAL
    if mode is Mode.PLAIN:
        return Means.BLOCK
    if view.has_recovery_key:
        with_key = when(
            Case.UNWANTED,
            (name,),
            run(commands.remove_named(view.exact_name, *commands.KEY_OPTION), WITH_KEY),
        )
        raise Refused(
            "vote-recovery-key",
            f"cannot vote on {name}: votes do not count in a mesh that has a recovery key",
            _replace_if_lost(view) if view.is_signer else with_key,
        )
    return Means.VOTE


def _remove_command(view: RemovalView) -> str:
    other_way = commands.KEY_OPTION if view.has_recovery_key else ("--vote",)
    return commands.remove_named(view.exact_name, *(other_way if view.right is Right.NONE else ()))


def _retire_signer(view: RemovalView) -> Remedy:
    move = run("keel mesh etcd signer move NAME", "to make NAME the signer", on=view.name)
    return when(Case.TRUSTED, (view.name,), move, run(_remove_command(view)))


def _replace_if_lost(view: RemovalView) -> Remedy:
    return when(Case.LOST, (view.name,), run(view.replace_command))


def another_relay_first(view: RemovalView, command: str) -> Remedy:
    """Return the ways to remove a relay without which this node loses other members."""
    add_relay = when(
        Case.TRUSTED,
        (view.name,),
        "first add another relay, which is a machine with a public address",
        run("keel mesh invite", on=view.name),
        run("keel mesh join", on=None),
        run(command),
    )
    return or_stolen(view, add_relay)


def or_stolen(view: RemovalView, remedy: Remedy) -> Remedy:
    """Add the way for a stolen member, which only a mesh with a recovery key has."""
    return Remedy.of(remedy, if_stolen(view.exact_name)) if view.has_recovery_key else remedy


def if_stolen(name: str) -> Remedy:
    return when(Case.STOLEN, (name,), run(stolen_command(name)))


def stolen_command(name: str) -> str:
    return commands.remove_named(name, "--stolen", *commands.KEY_OPTION, confirm=name)


def require_typed_name(name: str, typed: str | None) -> None:
    """Refuse unless the operator has repeated the name. One typo must not remove a member."""
    if typed == name:
        return
    text = f"this removal of {name} cannot be undone, and needs a confirmation"
    if typed:
        text = f"--confirm names {typed}, but the member to remove is {name}"
    raise Refused("name-not-typed", text, f"run the same command with `--confirm {name}`")


def is_done(view: RemovalView, means: Means) -> bool:
    if means is Means.REMOVAL:
        return False
    return view.blocked and (means is Means.BLOCK or view.voted)


def plan(view: RemovalView, means: Means, next_leader: str = "", *, tells: bool = False) -> Plan:
    name = view.name
    is_peer = not view.blocked
    transfer = f"transfer the leadership of etcd to {next_leader}"
    start_timer = f"start a timer that reconnects {name} after {WINDOW_SECONDS:.0f} s"
    confirm = "stop that timer once most other members still respond, or once you confirm"
    return Plan.of(
        (bool(next_leader), "move-leader", next_leader, transfer),
        (is_peer, "arm-window", name, start_timer),
        (is_peer, "drop-peer", name, f"disconnect this node from {name}"),
        (is_peer, "confirm", name, confirm),
        plan_confirmed(view, means, tells=tells),
    )


def plan_confirmed(view: RemovalView, means: Means, *, tells: bool) -> Plan:
    """Return the steps that follow the confirmation of the pending change.

    `tells` says whether the member itself gets a notice (keel.mesh.lifecycle.removal_notice).
    """
    name = view.name
    signs = means is Means.REMOVAL
    votes = means is Means.VOTE
    remove = f"remove {name} from the mesh permanently ({_RIGHTS[view.right].format(name=name)})"
    block = f"block {name} on this node"
    if not votes:
        block += f" only, because this node has no right to remove {name}"
        block += f" ({view.admitter} has)" if view.admitter else ""
        block += f". To remove {name}, add `--key FILE`" if view.has_recovery_key else ""
    notify = f"send the {'vote' if votes else 'removal'} to the other members"
    if signs and tells:
        notify += f", and to {name} if it is running"
    return Plan.of(
        (signs, "sign-removal", name, remove),
        (not signs, "block-here", name, block),
        (votes, "cast-vote", name, f"vote to remove {name}, which takes a majority of votes"),
        (signs or votes, TELL, name, notify),
        (signs and view.listed, "etcd-member", name, f"remove {name} from etcd's member list"),
    )


def count_text(tally: Tally | None) -> str:
    """Describe the votes that this node knows of. More may be on their way."""
    if tally is None:
        return "no votes counted so far"
    counted = f"{tally.voters} of {tally.electorate} votes counted"
    if tally.counts:
        return f"{counted}, which is a majority"
    return f"{counted} so far, {majority_of(tally.electorate)} are needed"


_RIGHTS = {
    Right.SUBJECT: "{name} is this node",
    Right.ADMITTER: "this node invited {name}",
    Right.MUTUAL_ROOTS: "this node and {name} are trust roots of each other",
    Right.RECOVERY_KEY: "the recovery key allows that",
    Right.NONE: "this node has no right to remove {name}",
}
