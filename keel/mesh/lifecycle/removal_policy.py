"""Decides whether `keel mesh remove` removes a member, or only blocks it. Pure.

Invariants:
* A node signs a removal only if it has the right to: it admitted the member, or the two are trust
  roots of each other. A node removes itself only with `keel mesh leave`.
* Without that right, the command blocks the member on this node.
* The recovery key may remove any other member. Without that key, the signer is neither removed nor
  blocked, because no other member can issue, renew or revoke certificates.
"""

from msgspec import Struct

from keel.mesh.membership import commands
from keel.mesh.membership.record_builder import Right
from keel.mesh.node.pending_change import WINDOW_SECONDS, Means
from keel.results.errors import Refused
from keel.results.outcome import Plan
from keel.results.remedy import Case, Remedy, run, when

TELL = "tell-members"
WITH_KEY = "with the recovery key in FILE"


class RemovalView(Struct, frozen=True, kw_only=True):
    """What this node knows about the member that is to be removed."""

    is_self: bool
    name: str
    right: Right
    is_signer: bool
    blocked: bool
    listed: bool  # the member is in the etcd cluster
    add_key: Remedy = Remedy()  # empty if the mesh has a recovery key
    admitter: str = ""
    exact_name: str  # cannot mean an earlier member of that name
    replace_command: str


def decide(view: RemovalView) -> Means:
    name = view.name
    if view.is_self:
        raise Refused(
            "remove-self",
            f"cannot remove {name}: {name} is this node",
            "run `keel mesh leave` to remove this node from the mesh",
        )
    if view.right is Right.RECOVERY_KEY:
        return Means.REMOVAL  # even the signer, whose keys the recovery key can restore
    if view.is_signer:
        move = run("keel mesh etcd signer move NAME", "to make NAME the signer", on=name)
        retire = when(Case.TRUSTED, (name,), move, _removal(view))
        if_lost = when(Case.LOST, (name,), run(view.replace_command))
        raise Refused(
            "remove-holder",
            f"cannot remove {name}: {name} is the signer, which issues etcd's certificates",
            or_stolen(view, Remedy.of(retire, if_lost)),
        )
    return Means.BLOCK if view.right is Right.NONE else Means.REMOVAL


def _removal(view: RemovalView) -> Remedy:
    if view.right is not Right.NONE:
        return run(commands.remove_named(view.exact_name))
    return Remedy.of(
        view.add_key, run(commands.remove_named(view.exact_name, *commands.KEY_OPTION))
    )


def instead_of_block(view: RemovalView) -> Remedy:
    """Return the ways to remove a member that this node can only block."""
    with_key = run(commands.remove_named(view.exact_name, *commands.KEY_OPTION), WITH_KEY)
    on_inviter = f"or run `{commands.remove_named(view.exact_name)}` on {view.admitter}"
    return Remedy.of(view.add_key, with_key, on_inviter if view.admitter else "")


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
    return remedy if view.add_key else Remedy.of(remedy, if_stolen(view.exact_name))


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
    remove = f"remove {name} from the mesh permanently ({_RIGHTS[view.right].format(name=name)})"
    block = f"block {name} on this node only, because this node has no right to remove {name}"
    block += f" ({view.admitter} has)" if view.admitter else ""
    block += "" if view.add_key else f". To remove {name}, add `--key FILE`"
    notify = "send the removal to the other members"
    if tells:
        notify += f", and to {name} if it is running"
    return Plan.of(
        (signs, "sign-removal", name, remove),
        (not signs, "block-here", name, block),
        (signs, TELL, name, notify),
        (signs and view.listed, "etcd-member", name, f"remove {name} from etcd's member list"),
    )


_RIGHTS = {
    Right.SUBJECT: "{name} is this node",
    Right.ADMITTER: "this node invited {name}",
    Right.MUTUAL_ROOTS: "this node and {name} are trust roots of each other",
    Right.RECOVERY_KEY: "the recovery key allows that",
    Right.NONE: "this node has no right to remove {name}",
}
