"""The commands that the operator types after `keel mesh replace`, each with its machine. Pure."""

from collections.abc import Iterator, Sequence

from keel.mesh.invite import fallback
from keel.mesh.invite.invite_state import InviteState
from keel.mesh.membership import commands, succession
from keel.mesh.replace import other_ways
from keel.mesh.replace.successor_first import LostRelay
from keel.mesh.replace.survey import Order, Survey
from keel.results.remedy import Case, Condition, NextCommand, Remedy, run, when

JOIN = "keel mesh join"


def _for_tokens(invites: Sequence[InviteState]) -> Iterator[NextCommand]:
    for name in (invite.successor.name for invite in invites if invite.successor):
        yield NextCommand(on=None, command=JOIN, why=f"paste the token for {name}")


def while_cut_off(
    found: Survey, order: Order, lost: LostRelay, invites: Sequence[InviteState], port: int
) -> Iterator[NextCommand]:
    """Yield the remaining commands, up to the one that finishes the replacement."""
    node, name, successor = found.node, lost.relay.name, lost.relay.newcomer
    yield from _for_tokens(invites)
    for invite in invites:
        accept = fallback.accept_command(invite.invite, (), port)
        why = "while the join runs, with the public address of the new machine"
        yield NextCommand(on=node.name, command=accept, why=why)
    if successor is not None and not lost.successor_responds:
        yield NextCommand(
            on=node.name,
            command=commands.replace(node.view, (*found.retry.dead, successor.key), order.options),
            why=f"only if the new {name} is permanently lost too. Otherwise start that machine",
            only_if=(Condition(Case.LOST, (successor.display,)),),
        )
    else:
        why = f"paste the token that the join on the new {name} prints for this member"
        yield from _reconnect(lost, why)
    again = commands.repeat_replace(order.names, order.options)
    yield NextCommand(on=node.name, command=again, why="continue the replacement")


def after_removal(
    found: Survey, invites: Sequence[InviteState], *, is_signer: bool
) -> Iterator[NextCommand]:
    yield from _for_tokens(invites)
    if found.lost_relay is not None:
        name = found.lost_relay.relay.name
        why = f"paste a token from the join or from an invite on the new {name}"
        yield from _reconnect(found.lost_relay, why)
    yield from _remove_second_successor(found)
    if is_signer:
        yield from _move_signer(found)


def _reconnect(lost: LostRelay, why: str) -> Iterator[NextCommand]:
    for name in sorted(member.display for member in lost.cut_off):
        yield NextCommand(on=name, command=JOIN, why=why)


def _remove_second_successor(found: Survey) -> Iterator[NextCommand]:
    """Members that were cut off from each other may each have added a new machine."""
    node = found.node
    for name, key in {target.name: target.key for target in found.targets}.items():
        namesakes = succession.of(node.view, key).namesakes
        why = f"two new machines have joined as {name}. Switch the later one off first"
        for extra in [member for member in namesakes if member.key not in found.retry.dead][1:]:
            removal = other_ways.removal(node, extra, why)
            yield from when(Case.UNWANTED, [extra.display], removal).commands


def if_stuck(found: Survey, lost: LostRelay) -> Remedy:
    """These are no next commands, because a program may type all of those without a person."""
    names = [member.display for member in lost.cut_off]
    return Remedy.of(
        "if a member has no token, run `keel mesh invite` on the new machine",
        when(Case.LOST, names, run(found.retry.command(lost.cut_off))),
    )


def _move_signer(found: Survey) -> Iterator[NextCommand]:
    """Suggest a signer that every member reaches directly."""
    me = found.node.me
    if me is None:
        return
    for target in found.targets:
        # Behind a provider's 1:1 NAT, the new machine does not publish its public address.
        machines = [machine for machine in (target.newcomer, target.member) if machine]
        reachable = fallback.reachable((me, *machines))
        if reachable and me not in reachable and machines[0].capable and machines[0] != me:
            yield NextCommand(
                on=me.display,
                command=f"keel mesh etcd signer move {target.name}",
                why=f"recommended once the new {target.name} is a voter, because {me.display} is"
                " the signer and is behind NAT",
            )
            return
