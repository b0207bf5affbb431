"""Decides when a rotation of the WireGuard key may take its next step. Pure.

keel.mesh.lifecycle.rekey takes the steps, and has the invariants.
"""

from collections.abc import Collection, Iterable

from msgspec import Struct

from keel.mesh.channel.exchange import RosterAnswer
from keel.mesh.membership import roster
from keel.mesh.membership.members import Member, View, join_names
from keel.mesh.membership.roster import Roster
from keel.values.record_types import StateRecord
from keel.values.types import SigningKey

PUSH_SECONDS = 2.0
"""A member that has received the new key cannot reach this node until the push ends, and etcd's
election timeout is 5 s. A push must not end much sooner either. The member starts a handshake when
it replaces its peer, and two handshakes that cross each other are repeated only after 5 s."""
LONG_PUSH_SECONDS = 6.0
"""Enough for a very slow link, and for a member behind NAT, which starts a handshake every 5 s."""
SEND_SECONDS = 0.25  # After this time the kernel has the request, and delivers it after a kill.
QUICK_RETRIES = 5
QUICK_PAUSE_SECONDS = 20.0
SLOW_PAUSE_SECONDS = 600.0


class Progress(StateRecord, frozen=True, kw_only=True):
    """/run/keel/rekey.json. Without this file, steps are only repeated. The times are monotonic.

    `confirmed` has the members that have responded to the new key. `push_ends` is the end of the
    latest push that was sent. `retries` counts the pushes after the first.
    """

    confirmed: frozenset[SigningKey] = frozenset()
    push_ends: float | None = None
    retries: int = 0


class Obstacle(Struct, frozen=True):
    """The reason why a rotation cannot begin or continue."""

    rule: str
    text: str
    remedy: str


CLONED = Obstacle(
    "rekey-clone",
    "a member has a later record of this node, so this machine was copied or has returned to a"
    " snapshot",
    "wait five minutes. If a copy of this machine is running, shut down the copy first",
)
JOINING = Obstacle(
    "rekey-joining",
    "the inviter has not confirmed this node's join yet",
    "run `keel mesh sync` to repeat the confirmation",
)
CHANGING = Obstacle(
    "window-open",
    "a network change is pending",
    "run `keel network confirm` or `keel network undo`",
)
BECOMING_SIGNER = Obstacle(
    "rekey-signer-move",
    "a move of the signer to this node is not finished",
    "run the interrupted `keel mesh etcd signer` command again, or wait an hour until it expires",
)
CANNOT_SIGN = Obstacle(
    "rekey-unsigned",
    "this node cannot publish the new key yet",
    "run `keel mesh sync`, then `keel mesh status`, and follow its hints",
)


def open_invite(invite: str) -> Obstacle:
    return Obstacle(
        "rekey-invite-open",
        f"invite {invite} is open, and its token contains the current key",
        f"finish the join, or run `keel mesh invite --cancel {invite}`",
    )


def blocked(member: Member) -> Obstacle:
    name = member.display
    return Obstacle(
        "rekey-member-blocked",
        f"{name} is blocked on this node, so the new key cannot be sent to {name}",
        f"run `keel mesh status`, and follow its hint to remove or unblock {name}",
    )


def silent(members: Iterable[Member]) -> Obstacle:
    names = join_names(member.display for member in members)
    return Obstacle(
        "rekey-member-silent",
        f"{names} did not respond",
        "run `keel mesh status`, and follow its hints. Every member must be online or removed",
    )


def uninformed(members: Iterable[Member]) -> Obstacle:
    """A member with a full disk responds, but cannot store the record with the new key."""
    names = join_names(member.display for member in members)
    return Obstacle(
        "rekey-member-silent",
        f"{names} did not confirm the announcement of the new key",
        f"run `keel mesh sync` on {names}, which reports a problem such as a full disk. Every"
        " member must be online or removed",
    )


def unconfirmed(members: Iterable[Member]) -> Obstacle:
    names = join_names(member.display for member in members)
    return Obstacle(
        "rekey-unconfirmed",
        f"{names} did not confirm the new key",
        f"run `keel mesh status` on {names} and on this node, and follow its hints. Every member"
        " must be online or removed",
    )


def earlier_rotation(view: View, own: SigningKey) -> Obstacle | None:
    """Of several members that announce a new key, the one with the lowest signing key is first."""
    for member in view.members:
        record = member.self_record
        if record is not None and record.next_wireguard is not None and member.key < own:
            name = member.display
            return Obstacle(
                "rekey-other-member",
                f"{name} is rotating its key first",
                f"run `keel mesh status` on {name} to check that rotation",
            )
    return None


def knows_both(
    records: Roster, view: View, pair: Collection[SigningKey], answer: RosterAnswer
) -> bool:
    """Whether the answering member has the same self records of the two members as this node."""
    if answer.digest == roster.digest(records):
        return True
    members = [member for member in view.members if member.key in pair]
    return all(member.self_hashes and member.self_hashes[0] in answer.have for member in members)


def retry_is_due(progress: Progress, now: float) -> bool:
    """A retry interrupts the connections to the confirmed members, so retries become rare."""
    if not progress.confirmed or not progress.retries or progress.push_ends is None:
        return True
    pause = QUICK_PAUSE_SECONDS if progress.retries < QUICK_RETRIES else SLOW_PAUSE_SECONDS
    return not 0 <= now - progress.push_ends < pause


def retry_seconds(progress: Progress) -> float:
    """A long push may cause an election in etcd, so only every third retry is long."""
    is_long = not progress.confirmed or progress.retries % 3 == 2
    return LONG_PUSH_SECONDS if is_long else PUSH_SECONDS
