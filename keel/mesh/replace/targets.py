"""Decides which members the names on the command line of `keel mesh replace` stand for.

The new machine gets the name of the dead one. So the same command, run again, must not take the
name for the new machine. The invites of the first run record what each name stood for.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct

from keel.mesh.invite.invite_state import InviteState, open_successors
from keel.mesh.membership import members, succession
from keel.mesh.membership.members import Member
from keel.mesh.membership.roster import Roster
from keel.values.types import NodeName, SigningKey


class Target(Struct, frozen=True, kw_only=True):
    """A dead member, and how far its replacement has come."""

    name: NodeName
    key: SigningKey
    member: Member | None
    """None once the dead member is removed."""
    invite: InviteState | None
    """The open invite for the new machine."""
    newcomer: Member | None
    """The new machine, once it has joined."""


def resolve(
    roster: Roster,
    view: members.View,
    invites: Sequence[InviteState],
    texts: Sequence[str],
    now: datetime,
) -> list[Target]:
    keys = [
        _earlier_meaning(view, invites, text, texts) or succession.find(roster, view, text)
        for text in texts
    ]
    targets = []
    for key in dict.fromkeys(keys):
        member, place = view.by_key(key), succession.of(view, key)
        name = place.name
        invite = open_successors(invites, now).get(name)
        newcomer = next((other for other in place.namesakes if other.key not in keys), None)
        targets.append(Target(name=name, key=key, member=member, invite=invite, newcomer=newcomer))
    return targets


def _earlier_meaning(
    view: members.View, invites: Sequence[InviteState], text: str, texts: Sequence[str]
) -> SigningKey | None:
    """The key that this name stood for, if this command repeats an earlier one or a part of it.

    A relay whose successor has joined first keeps the name in any command, until it is removed.
    """
    newest_first = sorted(invites, key=lambda invite: invite.made, reverse=True)
    successors = [invite.successor for invite in newest_first if invite.successor]
    # A command may have reused the invite of another command, so all invites are compared.
    repeated = [one for one in successors if set(texts) <= set(one.typed)]
    if not repeated:
        successors = [one for one in successors if view.by_key(one.replaces)]
    for one in successors:
        if one.name == text:
            return one.replaces
        for key in (one.others or ()) if one in repeated else ():
            if succession.of(view, key).name == text:
                return key
    return None
