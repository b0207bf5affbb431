"""Says who succeeds whom among the machines that have, or had, one name. Pure.

A new machine gets the name of the member that it replaces, and may join before that member is
removed. No record links the two, so every node derives the order from the roster. The order decides
only remedies and names, and never who is a member.

Invariants:
* A removed machine precedes every member. Otherwise the earlier admission comes first.
* (U1) An exact name stands for one machine, among the members and the removed machines alike.
"""

from msgspec import Struct

from keel.mesh.membership import members
from keel.mesh.membership.members import Member, View
from keel.mesh.membership.roster import Roster
from keel.results import rule_names
from keel.results.errors import Refused
from keel.values.types import NodeName, SigningKey


class Succession(Struct, frozen=True, kw_only=True):
    """One machine's place among the machines of its name. Each tuple has the oldest first."""

    name: NodeName
    exact_name: str
    """The plain name if no other machine ever had that name, and otherwise name~hex (U1)."""
    predecessors: tuple[SigningKey, ...] = ()
    """The earlier machines, whether removed or not."""
    successors: tuple[Member, ...] = ()
    """The later machines that are members."""
    namesakes: tuple[Member, ...] = ()
    """All other members of that name, whether earlier or later."""


def of(view: View, key: SigningKey) -> Succession:
    """`key` is the key of a member, or of a removed machine."""
    member = view.by_key(key)
    admission = member.admission if member else view.former.get(key)
    if admission is None:  # A removal can arrive before the admission.
        return Succession(name=NodeName(key[:8]), exact_name=key)
    name = admission.name
    current = sorted(view.named(name), key=lambda one: (one.admission.time, one.key))
    former = sorted((one.time, one.ed25519) for one in view.former.values() if one.name == name)
    line = [*(gone for _, gone in former), *(one.key for one in current)]
    place = line.index(key)
    return Succession(
        name=name,
        exact_name=members.distinct_name(name, key, line),
        predecessors=tuple(line[:place]),
        successors=tuple(one for one in current if one.key in line[place + 1 :]),
        namesakes=tuple(one for one in current if one.key != key),
    )


def find(roster: Roster, view: View, text: str) -> SigningKey:
    """Return the member that `text` names, or else the last removed machine that it names."""
    try:
        return members.find(view, text).key
    except Refused as refusal:
        name, _, digits = text.partition("~")
        gone = [
            (admission.time, key)
            for key, admission in view.former.items()
            if text in (key, roster.founding.address_of(key).compressed)
            or (name == admission.name and key.startswith(digits))
        ]
        if not gone or refusal.rule != rule_names.MEMBER_UNKNOWN:
            raise
        return max(gone)[1]


def has_left(roster: Roster, view: View, key: SigningKey) -> bool:
    """Whether that machine has run `keel mesh leave`, and no other member has removed it."""
    return {roster.entries[record].signer for record in view.removed.get(key, ())} == {key}
