"""The command `keel mesh remove`."""

import sys
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from keel.cli import next_steps, prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, flag, report
from keel.mesh.etcd.cluster import quorum_policy
from keel.mesh.lifecycle import removal_policy, remove as remove_flow, stolen as stolen_flow
from keel.mesh.membership import commands
from keel.mesh.membership.members import join_names
from keel.mesh.node import pending_change, spec_file, store
from keel.mesh.node.pending_change import Means
from keel.mesh.recovery import key as recovery_key
from keel.ports import Host
from keel.results.errors import Exit, Refused
from keel.results.outcome import Incomplete, Plan
from keel.results.remedy import documents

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
    argument("--key", "FILE", "remove NODE with the recovery key in FILE", type=absolute),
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

    In all other cases a command without --key only blocks NODE, and exits with status 6. A block
    disconnects this node from NODE, but NODE stays in the mesh. On a terminal, the command asks
    first, unless you add --confirm NODE or --json. If NODE or this node leads etcd, the leadership
    is first transferred to a voter that both reach. `keel mesh unblock NODE` lifts a block.
    """
    if stolen:
        return _remove_stolen(host, member, key, confirm)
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
        means=Means.REMOVAL if removed.counts else Means.BLOCK,
        mesh_wide=removed.counts,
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
    removal = removal_policy.instead_of_block(view)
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
    if prompt.agrees(host.console, f"Block {name} on this node?"):
        return True
    raise Refused(
        "block-not-confirmed",
        f"the block of {name} was not confirmed, so nothing was changed",
        f"to remove {name} from the mesh, {removal}. To block {name} on this node, run"
        f" `{commands.remove_named(view.exact_name, confirm=name)}`",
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
    """A script must notice that a removal was only a block."""
    return Exit.DONE if removed.counts else Exit.HERE_ONLY


def removal_text(removed: remove_flow.Removed, *, changed: bool) -> str:
    """Return the sentence that says what the command did."""
    name = removed.name
    if removed.counts:
        if changed:
            return f"Removed {name} from the mesh."
        return f"Nothing to do: {name} is already removed from the mesh."
    if changed:
        return f"Blocked {name} on this node only."
    return f"Nothing to do: {name} is already blocked on this node."


def removal_notes(removed: remove_flow.Removed, key: Path | None = None) -> tuple[str, ...]:
    """Return the notes on how far the removal has got, and on what is left to do."""
    name = removed.name
    lines = []
    if removed.told:
        lines.append(f"sent the removal to {join_names(removed.told)}")
    if removed.not_told:
        names = join_names(removed.not_told)
        lines.append(f"could not reach {names}. keel keeps trying to send the removal")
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
    lines.append(f"{name} is still a member, because this node has no right to remove it")
    lines.append(f"`keel mesh unblock {name}` lifts the block")
    return (*lines, f"hint: {removed.instead}")
