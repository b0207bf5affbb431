"""Decides how `keel mesh remove` takes a member out: by right, by a vote, or by a local block.

The signer stays as long as it answers, since nobody else can grant, renew or revoke. A lost signer
goes by votes only, so that no single member decides that.
"""

from enum import StrEnum

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.membership.record_builder import Right
from keel.mesh.membership.votes import Tally
from keel.mesh.node.pending_change import Means
from keel.outcome import Plan

TELL = "tell-members"


class Mode(StrEnum):
    PLAIN = "plain"
    VOTE = "vote"
    LOST = "lost"  # a vote on a member that is gone for good, and must not answer


class RemovalView(Struct, frozen=True, kw_only=True):
    """What this node knows of the member that is to go."""

    is_self: bool
    name: str
    right: Right
    is_signer: bool
    answers: bool  # it is pinged only with --lost
    blocked: bool
    voted: bool  # this node has voted against it, among the present members
    listed: bool  # in the etcd cluster
    admitter: str = ""


def decide(view: RemovalView, mode: Mode) -> Means:
    if view.is_self:
        text = "this node does not remove itself"
        raise Refused("remove-self", text, "`keel mesh leave` takes it out of its mesh")
    if view.is_signer and view.answers and mode is Mode.LOST:
        raise Refused(
            "remove-holder",
            f"{view.name} is not lost: it answered just now, and it is the signer, which all need",
            "nothing: it stays a member",
        )
    if view.is_signer and mode is not Mode.LOST:
        raise Refused(
            "remove-holder",
            f"{view.name} is the signer, which the other members need",
            "`keel mesh etcd signer move` there gives that to another member, and then it can go;"
            " if it is gone for good, first `keel mesh etcd signer replace` here",
        )
    if mode is Mode.LOST and view.answers:
        raise Refused(
            "lost-answers",
            f"{view.name} is not lost: it answered just now",
            f"it may well stay; if it is to go all the same, `keel mesh remove {view.name}`",
        )
    if view.right is not Right.NONE and not view.is_signer:
        return Means.REMOVAL
    return Means.BLOCK if mode is Mode.PLAIN else Means.VOTE


def require_typed_name(name: str, typed: str | None) -> None:
    """One typing error must not remove a member for good."""
    if typed != name:
        raise Refused(
            "name-not-typed",
            "who is lost, or goes by your consent, has to be named once more"
            + (f", and {typed} is not {name}" if typed else ""),
            f"type the same command with `--confirm {name}`",
        )


def is_done(view: RemovalView, means: Means) -> bool:
    if means is Means.REMOVAL:
        return False
    return view.blocked and (means is Means.BLOCK or view.voted)


def plan(view: RemovalView, means: Means) -> Plan:
    opens, name = not view.blocked, view.name
    return Plan.of(
        (opens, "arm-window", name, "undone after 120 s unless it is confirmed"),
        (opens, "drop-peer", name, "this node hears and reaches it no more"),
        (opens, "confirm", name, "most members have to answer as before, or the operator"),
        plan_confirmed(view, means),
    )


def plan_confirmed(view: RemovalView, means: Means) -> Plan:
    signs, votes, name = means is Means.REMOVAL, means is Means.VOTE, view.name
    whose = f"; {view.admitter} may" if view.admitter else ""
    alone = f"this node may not remove it for all{whose}"
    return Plan.of(
        (signs, "sign-removal", name, _RIGHTS[view.right]),
        (not signs, "block-here", name, "a vote blocks here at once" if votes else alone),
        (votes, "cast-vote", name, "it counts when more than half voted"),
        (signs or votes, TELL, name, "each that answers within 15 s, sync the rest"),
        (signs and view.listed, "etcd-member", name, "etcd still lists it"),
    )


def count_text(tally: Tally | None) -> str:
    if tally is None:
        return "no vote counts yet"
    needed = tally.electorate // 2 + 1
    text = f"{tally.voters} of {tally.electorate} voted, {needed} are needed"
    return f"{text}: removed for all" if tally.counts else text


_RIGHTS = {
    Right.SUBJECT: "it removes itself",
    Right.ADMITTER: "this node admitted it",
    Right.MUTUAL_ROOTS: "their operators made the two each other's trust roots",
    Right.NONE: "no right",
}
