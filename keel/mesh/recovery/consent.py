"""The surviving members' part in `keel mesh replace`: they check the plan, and consent to it.

Invariants:
* A member consents to one `replace` at a time.
* (N1) `replace` asks the members one after another in the order of their keys, itself included. So
  when two commands run at once, the first member that both ask lets exactly one continue.
* (N2) A consent ends when its command releases it, when its node is removed or declared dead, after
  CONSENT_SECONDS, or with a reboot. It can therefore never block a mesh permanently.
* A command that fails releases the consents, also those to an earlier, interrupted run. Its hint
  may name another member, on which those consents would otherwise block the command.
"""

from collections.abc import Iterable, Sequence
from enum import StrEnum

from msgspec import Struct

from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.invite import invite_state
from keel.mesh.invite.files import load_invites
from keel.mesh.membership import commands
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.records import REPLACEMENT, check_length
from keel.mesh.node import store
from keel.mesh.node.catch_up import is_catching_up
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import KeelError, PeerError, Refused
from keel.results.remedy import Remedy, run
from keel.values.types import NodeName, SigningKey

CONSENT_SECONDS = 900.0
MAX_DEAD = 16  # one invite each, and a node has at most 16 open invites


class Stage(StrEnum):
    CHECK = "check"  # changes nothing, and pings the dead members
    CONSENT = "consent"
    RELEASE = "release"


class AskReplacement(Struct, frozen=True, kw_only=True):
    stage: Stage
    dead: tuple[SigningKey, ...] = ()
    """The members that the sender will remove."""
    names: tuple[NodeName, ...] = ()
    """The names for which the sender will create tokens."""

    def __post_init__(self) -> None:
        check_length(self.dead, MAX_DEAD, "members")
        check_length(self.names, MAX_DEAD, "names")


class Agreed(Struct, frozen=True):
    """The answer of a member that has no objection."""


class Consent(Struct, frozen=True, kw_only=True):
    """/run/keel/replace.json."""

    to: SigningKey
    since: float  # on the monotonic clock


def answer(request: Request) -> Agreed:
    """Handle `replacement`."""
    host, sender, body = request.host, request.member.key, request.body
    if body.stage is Stage.RELEASE:
        _release(host, sender)
    elif body.stage is Stage.CONSENT:
        _consent(host, sender, body)
    else:
        check(host, request.node, sender, body)
        refuse_living(host, request.node, body.dead)
    return Agreed()


def check(host: Host, node: Node, sender: SigningKey, asked: AskReplacement) -> None:
    """Refuse if another member is replacing members, or has replaced these."""
    other = in_force(host, node)
    if other is not None and other != sender and other not in asked.dead:
        name = node.name_of(other)
        raise Refused(
            rule_names.REPLACE_BUSY,
            f"`keel mesh replace` has been started on {name}, and blocks other members for up to"
            f" {CONSENT_SECONDS / 60:.0f} minutes",
            f"let that command finish. If it was interrupted, run it again on {name}. If it cannot"
            f" finish, run this command again after {CONSENT_SECONDS / 60:.0f} minutes",
        )
    if gone := [node.name_of(key) for key in asked.dead if key in node.view.removed]:
        raise Refused(
            rule_names.REPLACE_OVERTAKEN,
            f"another member has just removed {', '.join(gone)}",
            "run the same command again",
        )
    successors = invite_state.open_successors(load_invites(host), host.clock.now())
    invite = next((successors[name] for name in asked.names if name in successors), None)
    if invite and invite.successor and sender != node.key:
        dead = invite.successor.predecessors
        needs_key = any(map(node.view.by_key, dead))
        command = commands.replace(node.view, dead, None if needs_key else ())
        raise Refused(
            "replace-elsewhere",
            f"`keel mesh replace` on {node.name} has already created a token for"
            f" {invite.successor.name}",
            f"run `{command}` on {node.name} to print that token again. If {node.name} refuses,"
            f" run `keel mesh invite --cancel {invite.invite}` on {node.name}, and try again",
        )


def refuse_living(host: Host, node: Node, dead: Iterable[SigningKey]) -> None:
    members = filter(None, map(node.view.by_key, dead))
    living = broadcast.answered(broadcast.ping(host, node, members))
    if living:
        names = join_names(member.display for member in living)
        raise Refused(
            rule_names.REPLACE_ANSWERS,
            f"cannot replace {names}: {node.name} can still reach {names}",
            f"switch {names} off first. To retire a working machine, run `keel mesh leave` on it",
        )


def collect(host: Host, node: Node, survivors: Sequence[Member], asked: AskReplacement) -> None:
    """Get the consent of this node and of each survivor (N1). A refusal releases all consents."""
    by_key = {member.key: member for member in survivors}
    try:
        for key in sorted((node.key, *by_key)):
            if key == node.key:
                _consent(host, key, asked)
            else:
                host.console.waiting(f"Asking {by_key[key].display} for its consent")
                _ask(host, node, by_key[key], asked)
    except KeelError:
        release(host, node, survivors)
        raise


def release(host: Host, node: Node, survivors: Iterable[Member]) -> None:
    """A member that does not get this message lets its consent expire (N2)."""
    _release(host, node.key)
    asked = AskReplacement(stage=Stage.RELEASE)
    rpc.poll(host, node, survivors, asked, REPLACEMENT, Agreed, timeout_seconds=rpc.PING_SECONDS)


def objection(error: PeerError) -> Refused:
    """A survivor's refusal or failure, as this node's refusal: nothing has changed yet."""
    if error.reason.startswith(rule_names.ANY_REPLACE):
        return Refused(error.reason, error.text, error.remedy())
    text = f"{error.member} did not consent: {error.text}"
    remedy = Remedy.of(error.remedy())
    if is_catching_up(error):  # The survey has waited already, so that member's sync is failing.
        sync = run("keel mesh sync", "and follow its hint", on=error.member)
        remedy = Remedy.of(sync, "then run this command again")
    return Refused(rule_names.REPLACE_NO_CONSENT, text, remedy)


def _ask(host: Host, node: Node, member: Member, asked: AskReplacement) -> None:
    try:
        rpc.call(host, node, member, REPLACEMENT, asked, Agreed)
    except PeerError as error:
        raise objection(error) from error


def _consent(host: Host, sender: SigningKey, asked: AskReplacement) -> None:
    with store.locked_node(host) as node:
        check(host, node, sender, asked)
        host.files.make_dir(host.paths.run)
        host.save(host.paths.replace_consent, Consent(to=sender, since=host.clock.monotonic()))


def _release(host: Host, sender: SigningKey) -> None:
    with store.locked(host):
        given = store.load_optional(host, Consent, host.paths.replace_consent)
        if given is not None and given.to == sender:
            host.files.remove(host.paths.replace_consent)


def in_force(host: Host, node: Node) -> SigningKey | None:
    """Return the member that has this node's consent, unless that has expired (N2)."""
    given = store.load_optional(host, Consent, host.paths.replace_consent)
    if given is None or node.view.by_key(given.to) is None:
        return None
    return given.to if host.clock.monotonic() - given.since < CONSENT_SECONDS else None
