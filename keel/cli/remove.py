"""The command `keel mesh remove`."""

import sys
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from keel.cli import next_steps, prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, either, flag, report
from keel.cli.help_text import special
from keel.errors import Exit, Refused, UsageError
from keel.mesh.etcd.cluster import quorum_policy
from keel.mesh.lifecycle import removal_policy, remove as remove_flow, stolen as stolen_flow
from keel.mesh.membership import commands
from keel.mesh.membership.members import join_names
from keel.mesh.node import pending_change, spec_file, store
from keel.mesh.node.pending_change import Means
from keel.mesh.recovery import key as recovery_key
from keel.outcome import Incomplete, Plan
from keel.ports import Host
from keel.remedy import documents

CONSENTS = (
    flag(
        "--without-quorum",
        "continue even if etcd is then unavailable until its offline members are back; needs"
        " --confirm",
    ),
    flag(
        "--end-cluster",
        "continue even if the etcd cluster can then never work again; use only if its offline"
        " members are permanently lost; needs --confirm",
    ),
    flag("--one-voter", "continue even if etcd keeps only one voting member; needs --confirm"),
)


@changes(
    "keel mesh remove paris --key /root/recovery.key",
    argument("member", "NODE", "the name, address or key of the member to remove"),
    either(
        argument("--key", "FILE", "remove NODE with the recovery key in FILE", type=absolute),
        special(flag("--vote", "block NODE and vote to remove it; the vote is final")),
        special(
            flag(
                "--lost",
                "like --vote, but NODE is permanently lost and may be the signer; needs --confirm",
            )
        ),
    ),
    flag(
        "--stolen",
        "remove NODE at once, even if that cuts members off or stops etcd; needs --key and"
        " --confirm",
    ),
    *CONSENTS,
    argument("--confirm", "NAME", "repeat the member's name to confirm"),
)
def remove(
    host: Host,
    *,
    member: str,
    vote: bool,
    lost: bool,
    stolen: bool,
    key: Path | None,
    confirm: str | None,
    as_json: bool,
    **consents: bool,
) -> Report:
    """Remove a member from the mesh and from etcd, and revoke its certificates.

    Run the command on any other member, with --key and the mesh's recovery key. The removal is
    permanent. If NODE is dead and a new machine is to take its place, use `keel mesh replace`
    instead.

    If NODE is running, it is told of its removal, and stops its etcd. `keel mesh leave` on NODE
    then cleans up. A stolen member is not told.

    The command refuses if etcd would lose its quorum, the majority that it needs to work. If NODE
    is the signer, the member that issues etcd's certificates, first run `keel mesh etcd signer move
    NAME` on NODE. If the signer is dead, add --confirm NODE instead.

    If NODE was stolen or broken into, add --stolen. The removal then takes effect at once and is
    never undone, even if NODE is the signer, the only relay, or needed for the quorum. The command
    names the members that it could not reach, and prints the next commands and what the thief still
    has.

    Exit status 4 means that you must confirm the change, because it could cut off your SSH session
    or no other member responds. Run `keel network confirm` within 120 seconds, or the change is
    undone.

    Special cases:

    The member that invited NODE needs no --key. `keel mesh log` shows which member that is. The
    same holds if NODE and this node are trust roots of each other.

    If the mesh has no recovery key, run the command with --vote on more than half of the members.
    NODE counts as one of the members. If NODE is the signer and is dead, use --lost --confirm NODE
    instead of --vote.

    In all other cases a command without --key only blocks NODE, and exits with status 6. A block
    disconnects this node from NODE, but NODE stays in the mesh. On a terminal, the command asks
    first, unless you add --confirm NODE or --json. If NODE or this node leads etcd, the leadership
    is first transferred to a voter that both reach. `keel mesh unblock NODE` lifts a block.
    """
    if stolen:
        if vote or lost:
            raise UsageError("--stolen cannot be used with --vote or --lost")
        return _remove_stolen(host, member, key, confirm)
    modes = removal_policy.Mode
    mode = modes.LOST if lost else modes.VOTE if vote else modes.PLAIN
    consent = quorum_policy.Override(**consents)
    spec = spec_file.load(host)
    recovery = None
    if key is not None:
        recovery = recovery_key.unlock(host, store.require(host), key).signing
    may_ask = sys.stdin.isatty() and not as_json
    outcome = remove_flow.remove(
        host,
        spec,
        member,
        mode,
        typed=confirm,
        consent=consent,
        recovery=recovery,
        confirm_block=partial(_confirm_block, host, typed=confirm, may_ask=may_ask),
    )
    if isinstance(outcome, Incomplete):
        return report_pending(outcome, key)
    text = removal_text(outcome.value, changed=bool(outcome.changed))
    return _report(outcome.value, text, removal_notes(outcome.value, key))


def _remove_stolen(host: Host, member: str, key: Path | None, confirm: str | None) -> Report:
    spec, node = spec_file.load(host), store.require(host)
    if key is None:
        raise stolen_flow.without_key(node, member)
    recovery = recovery_key.unlock(host, node, key).signing
    done = stolen_flow.remove_stolen(host, spec, member, recovery, key_file=key, typed=confirm)
    removed = done.value
    text = f"{removed.name} is already removed from the mesh."
    if done.changed:
        text = removal_text(removed, changed=True)
    steps = ["check `keel mesh status` for members that you do not know"]
    when = "after those commands, " if removed.next_commands else ""
    steps += [f"{when}{step}" for step in next_steps.delete_key(key)]
    hints = (f"hint: {step}" for step in steps)  # The commands are already a numbered list.
    return _report(removed, text, (*removal_notes(removed), *_theft_notes(removed), *hints))


def _theft_notes(removed: remove_flow.Removed) -> Iterator[str]:
    if set(removed.not_told) - {removed.begun_on}:
        yield (
            "warning: the thief can still reach a member that lacks the removal, and may write to"
            " etcd there"
        )
    if removed.next_commands:
        lines = ["run these commands in order, unless you already follow another member's list:"]
        if first := removed.begun_on:
            lines = [f"{first} has made the removal, so continue with the list from {first}:"]
        for number, one in enumerate(removed.next_commands, 1):
            where = ", if ".join((f"on {one.on}", *map(str, one.only_if)))
            lines += [f"  {number}. {where}: {one.command}", f"     ({one.why})"]
        yield "\n".join(lines)
        if first:
            yield f"if {first} is lost too, follow the hints of `keel mesh status` instead"
    yield "\n".join(("the thief still has:", *(f"  - {item}" for item in removed.exposed)))


def _report(removed: remove_flow.Removed, text: str, notes: Iterable[str]) -> Report:
    return report(
        "keel.remove/1",
        text,
        member=removed.name,
        address=removed.address,
        means=removed.means,
        mesh_wide=removed.counts,
        votes=removed.votes or None,
        admitter=removed.admitter or None,
        told=removed.told,
        not_told=removed.not_told,
        member_told=removed.is_notified,
        etcd=removed.etcd or None,
        enforced=removed.enforced.holds,
        not_yet=render.waiting_rows(removed.enforced.waiting),
        next=documents(removed.next_commands),
        notes=notes,
        exit=exit_status(removed),
    )


def _confirm_block(
    host: Host, view: removal_policy.RemovalView, plan: Plan, *, typed: str | None, may_ask: bool
) -> bool:
    """Name the way to a removal, and then offer a block. Return whether the operator was asked."""
    name = view.name
    spell = partial(commands.remove_named, view.exact_name)
    if view.has_recovery_key:
        removal = f"run `{spell(*commands.KEY_OPTION)}`, where FILE is the recovery key"
    elif view.admitter:
        removal = f"run `{spell()}` on {view.admitter}, which invited {name}"
    else:
        removal = f"run `{spell('--vote')}` on more than half of the members"
    lines = [
        f"To remove {name} from the mesh, {removal}.",
        f"This command can only block {name}. {name} stays in the mesh, but cannot reach this node"
        f" until you run `keel mesh unblock {name}`.",
    ]
    if view.listed:
        lines.append(f"While {name} leads etcd, an etcd on this node does not serve.")
    lines += [f"keel will first {one.why}." for one in plan.steps if one.action == "move-leader"]
    host.console.say("\n".join(lines))
    if typed == name or not may_ask:
        return False
    if prompt.agrees(f"Block {name} on this node?"):
        return True
    raise Refused(
        "block-not-confirmed",
        f"the block of {name} was not confirmed, so nothing was changed",
        f"to remove {name} from the mesh, {removal}. To block {name} on this node, run"
        f" `{spell(confirm=name)}`",
    )


def report_pending(
    outcome: Incomplete[pending_change.PendingChange], key: Path | None = None
) -> Report:
    """Report a network change that only the operator can confirm."""
    return report(
        "keel.window/1",
        "",
        waiting=outcome.missing,
        undone_at=outcome.value.ends,
        notes=(
            *outcome.missing,
            *next_steps.as_notes((str(outcome.remedy), *next_steps.delete_key(key))),
        ),
        exit=outcome.exit,
    )


def exit_status(removed: remove_flow.Removed) -> Exit:
    """A script must notice that a removal was only a block. A vote has done what was asked."""
    return Exit.HERE_ONLY if removed.means is Means.BLOCK else Exit.DONE


def removal_text(removed: remove_flow.Removed, *, changed: bool) -> str:
    """Return the sentence that says what the command did."""
    name = removed.name
    if removed.counts:
        if changed:
            return f"Removed {name} from the mesh."
        return f"Nothing to do: {name} is already removed from the mesh."
    if removed.means is Means.VOTE:
        if changed:
            return f"Voted to remove {name}, and blocked {name} on this node."
        return f"Nothing to do: this node has already voted to remove {name}."
    if changed:
        return f"Blocked {name} on this node only."
    return f"Nothing to do: {name} is already blocked on this node."


def removal_notes(removed: remove_flow.Removed, key: Path | None = None) -> tuple[str, ...]:
    """Return the notes on how far the removal has got, and on what is left to do."""
    name = removed.name
    record = "vote" if removed.means is Means.VOTE else "removal"
    lines = [removed.votes] if removed.votes else []
    if removed.told:
        lines.append(f"sent the {record} to {join_names(removed.told)}")
    if removed.not_told:
        names = join_names(removed.not_told)
        lines.append(f"could not reach {names}. keel keeps trying to send the {record}")
    if removed.etcd:
        lines.append(removed.etcd)
    lines += removed.enforced.holds
    lines += [f"not finished yet: {wait.text}" for wait in removed.enforced.waiting]
    steps = []
    if removed.is_notified:
        steps.append(f"run `keel mesh leave` on {name}, which knows of its removal")
    elif removed.counts and not removed.exposed:
        lines.append(
            f"{name} may not know of its removal. If that machine runs, see"
            ' "A node that was removed while it was offline" in docs/members.md'
        )
    if removed.counts:
        return (*lines, *next_steps.as_notes((*steps, *next_steps.delete_key(key))))
    if removed.means is Means.VOTE:
        # Another member's vote may be on its way, so this must not say that the member stays.
        lines.append(f"{name} is removed from the mesh as soon as the votes reach a majority")
    else:
        lines.append(f"{name} is still a member, because this node has no right to remove it")
        lines.append(f"`keel mesh unblock {name}` lifts the block")
    return (*lines, f"hint: {_for_all(removed)}")


def _for_all(removed: remove_flow.Removed) -> str:
    """Return the hint on how to remove a blocked member from the whole mesh."""
    name = removed.name
    spell = partial(commands.remove_named, removed.exact_name)
    if removed.has_recovery_key:
        with_key = f"run `{spell(*commands.KEY_OPTION)}`, where FILE is the recovery key"
        if not removed.admitter:
            return with_key
        return f"{with_key}. Or run `{spell()}` on {removed.admitter}"
    if not removed.majority_possible:
        by_votes = "invite more members, and then vote. Too few members are left for a majority"
    elif removed.is_signer:  # --vote is refused for the signer
        vote = spell("--lost", confirm=name)
        by_votes = f"run `{vote}` on more members"
    elif removed.means is Means.VOTE:
        by_votes = f"run `{spell('--vote')}` on more members"
    else:
        by_votes = f"run `{spell('--vote')}` on more than half of the members"
    if not removed.admitter or removed.is_signer:
        return by_votes
    by_right = f"run `{spell()}` on {removed.admitter}, which invited {name}"
    return f"{by_right}, or {by_votes}" if removed.majority_possible else by_right
