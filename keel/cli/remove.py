"""`keel mesh remove`."""

from keel.cli import render
from keel.cli.command_types import (
    Report,
    argument,
    changes,
    changes_text,
    either,
    flag,
    report,
)
from keel.errors import Exit
from keel.mesh.etcd.cluster import quorum_policy
from keel.mesh.lifecycle import removal_policy, remove as remove_flow
from keel.mesh.node import pending_change, spec_file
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
    modes = removal_policy.Mode
    mode = modes.LOST if lost else modes.VOTE if vote else modes.PLAIN
    consent = quorum_policy.Override(**consents)
    spec = spec_file.load(host)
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
        exit=exit_status(removed),
    )


def report_pending(outcome: Incomplete[pending_change.PendingChange]) -> Report:
    return report(
        "keel.window/1",
        "",
        waiting=outcome.missing,
        undone_at=outcome.value.ends,
        notes=(*outcome.missing, f"hint: {outcome.remedy}"),
        exit=outcome.exit,
    )


def exit_status(removed: remove_flow.Removed) -> Exit:
    """A script must notice a removal that came to a local block. A vote did all that was asked."""
    return Exit.HERE_ONLY if removed.means is pending_change.Means.BLOCK else Exit.DONE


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
