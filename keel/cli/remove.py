"""`keel mesh remove`, `keel mesh trust` and `keel network`."""

from keel.cli import render
from keel.cli.commandtypes import (
    Report,
    argument,
    changes,
    changes_text,
    either,
    flag,
    reads,
    report,
)
from keel.errors import Exit
from keel.mesh.etcdcluster import quorumpolicy
from keel.mesh.lifecycle import networkchange, removalpolicy, remove as remove_flow, trust
from keel.mesh.node import pendingchange, specfile
from keel.mesh.wireguard import commitconfirm
from keel.outcome import Incomplete
from keel.ports import Host

CONSENTS = (
    flag(
        "--without-quorum",
        "out of the mesh at once, though etcd counts it until a quorum is back; with --confirm",
    ),
    flag(
        "--end-cluster",
        "the voters that are off are dead for good: out of the mesh, though etcd never has a leader"
        " again without it; with --confirm",
    ),
    flag("--one-voter", "accept that etcd is left with a single voter; with --confirm"),
)


@changes(
    "keel mesh remove web-3",
    argument("member", "NODE", "a member: name, address or key"),
    either(
        flag("--vote", "without the right to remove it: vote; more than half suffice"),
        flag("--lost", "vote on a silent member, gone for good, even the signer; with --confirm"),
    ),
    *CONSENTS,
    argument("--confirm", "NAME", "NODE again, against a slip; for the options that say so"),
)
def remove(
    host: Host, *, member: str, vote: bool, lost: bool, confirm: str | None, **consents: bool
) -> Report:
    """Drops the member's peer under a network window, and once that is confirmed signs what takes
    it out for all: by right where this node admitted it or the two are each other's trust roots, by
    votes with --vote or --lost. Without either it is a block on this node alone, and exit status 6.
    Then etcd takes it out of its list and the signer revokes its certificates; what is not enforced
    yet is said."""
    modes = removalpolicy.Mode
    mode = modes.LOST if lost else modes.VOTE if vote else modes.PLAIN
    consent = quorumpolicy.Override(**consents)
    spec = specfile.load(host)
    outcome = remove_flow.remove(host, spec, member, mode, typed=confirm, consent=consent)
    if isinstance(outcome, Incomplete):
        return report_pending(outcome)
    removed = outcome.value
    return report(
        "keel.remove/1",
        changes_text(outcome.changed),
        member=removed.name,
        address=removed.address,
        means=removed.means,
        mesh_wide=removed.counts,
        votes=removed.votes or None,
        admitter=removed.admitter or None,
        told=removed.told,
        not_told=removed.not_told,
        etcd=removed.etcd or None,
        enforced=removed.enforced.holds,
        not_yet=render.waiting_rows(removed.enforced.waiting),
        notes=removal_notes(removed),
        exit=_exit_status(removed),
    )


def report_pending(outcome: Incomplete[pendingchange.PendingChange]) -> Report:
    return report(
        "keel.window/1",
        "",
        waiting=outcome.missing,
        undone_at=outcome.value.ends,
        notes=(*outcome.missing, f"hint: {outcome.remedy}"),
        exit=outcome.exit,
    )


def _exit_status(removed: remove_flow.Removed) -> Exit:
    """A script must notice a removal that came to a local block. A vote did all that was asked."""
    return Exit.HERE_ONLY if removed.means is pendingchange.Means.BLOCK else Exit.DONE


def removal_notes(removed: remove_flow.Removed) -> tuple[str, ...]:
    """How far the removal has got, and what is left to do."""
    lines = [removed.votes] if removed.votes else []
    if removed.told:
        lines.append(f"told {', '.join(removed.told)}")
    if removed.not_told:
        names = ", ".join(removed.not_told)
        lines.append(f"not reached, learn it before they listen to it: {names}")
    if not removed.counts:
        lines.append(f"{removed.name} is blocked on this node alone and stays a member")
        lines.append(f"hint: for all: {_for_all(removed)}")
    if removed.etcd:
        lines.append(f"etcd: {removed.etcd}")
    lines += removed.enforced.holds
    lines += [f"not enforced yet: {wait.text}" for wait in removed.enforced.waiting]
    return tuple(lines)


def _for_all(removed: remove_flow.Removed) -> str:
    """After a vote the hint does not name --vote: that is refused for the signer."""
    how = "the same removal" if removed.votes else f"`keel mesh remove --vote {removed.name}`"
    votes = f"{how} on more than half of the members"
    if not removed.admitter:
        return votes
    return f"`keel mesh remove {removed.name}` on {removed.admitter}, which admitted it, or {votes}"


ROOT = argument("--root", "NODE", "a member: name or address", dest="member", required=True)


@reads("keel mesh trust list")
def trust_list(host: Host) -> Report:
    """Shows every other member: operator for a root that was added here, joined for the inviter,
    blocked for one that this node alone has done with, none otherwise."""
    rows = trust.listing(host)
    notes = () if rows else ("this node has no other members",)
    text = render.table(("NAME", "ADDRESS", "ROOT"), rows)
    return report("keel.trust/1", text, members=rows, notes=notes)


@changes("keel mesh trust add --root web-2", ROOT)
def trust_add(host: Host, *, member: str) -> Report:
    """Makes a member a trust root of this node, by its operator's word, and says so in this node's
    own record. A block of it on this node is lifted."""
    return _change_trust(host, member, add=True)


@changes("keel mesh trust drop --root web-2", ROOT)
def trust_drop(host: Host, *, member: str) -> Report:
    """The member is no trust root of this node any more. It stays a member."""
    return _change_trust(host, member, add=False)


def _change_trust(host: Host, member: str, *, add: bool) -> Report:
    done = trust.change(host, specfile.load(host), member, add=add)
    return report("keel.trust-change/1", changes_text(done.changed), member=done.value.display)


@changes("keel network confirm")
def confirm(host: Host) -> Report:
    """Confirms the change that waits and goes on with it. Type it in a session that was opened
    after the change: then you know that you can still get in."""
    done = networkchange.confirm(host, specfile.read_or_recover(host))
    return report(
        "keel.network/1",
        changes_text(done.changed),
        changed=done.changed,
        notes=() if done.value is None else removal_notes(done.value),
        exit=Exit.DONE if done.value is None else _exit_status(done.value),
    )


@changes("keel network undo")
def undo(host: Host) -> Report:
    """Puts the network back as it was before the change that waits. A timer does it by itself after
    120 s, and the next boot before it raises any peer."""
    done = commitconfirm.undo(host, specfile.read_or_recover(host))
    text = "\n".join(done.changed) or "no change to the network waits"
    return report("keel.network/1", text, changed=done.changed)
