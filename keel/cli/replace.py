"""`keel mesh replace`."""

import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache, partial
from pathlib import Path

from keel.cli import next_steps, prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, flag, report
from keel.cli.help_text import special
from keel.cli.invite import token_rows
from keel.formats import codec
from keel.mesh.etcdstate import exposed_root
from keel.mesh.etcdstate.signer import signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle import accept
from keel.mesh.membership import commands, succession
from keel.mesh.membership.members import Member, join_names
from keel.mesh.monitoring.deciding import unreachable
from keel.mesh.node import spec_file
from keel.mesh.recovery import signer_files
from keel.mesh.recovery.consent import MAX_DEAD
from keel.mesh.replace import next_commands, replace as replace_flow, survey as replace_survey
from keel.mesh.replace.replace import Replaced
from keel.mesh.replace.successor_first import LostRelay
from keel.mesh.replace.survey import Order, Survey
from keel.ports import Host
from keel.results.errors import Exit, Refused, UsageError
from keel.results.remedy import documents
from keel.spec import sharing
from keel.spec.model import Spec

AFTER_A_THEFT = '"A machine was stolen" in docs/recovery.md'


@changes(
    "keel mesh replace berlin --key recovery.key",
    argument("names", "NAME", "a member that is permanently lost", nargs="+"),
    argument("--key", "FILE", "read the mesh's recovery key from FILE", type=absolute),
    flag("--yes", "do not ask for confirmation"),
    special(
        argument(
            "--from",
            "PATH",
            "read the dead signer's keys with this recovery key, from an export, or from a copy of"
            " its /var/lib/keel/etcd",
            dest="source",
            type=absolute,
        )
    ),
    special(
        argument("--passphrase-file", "FILE", "with --from: read the export's passphrase from FILE")
    ),
)
def replace(
    host: Host,
    *,
    names: Sequence[str],
    key: Path | None,
    source: Path | None,
    passphrase_file: str | None,
    yes: bool,
    dry_run: bool,
) -> Iterator[Report]:
    """Replace dead members with new machines.

    Run this command with --key on any surviving member, and name all dead members. It prints a
    token for each of them. Run `keel mesh join` with that token on a new machine, which then has
    the old name.

    The command removes the dead members from the mesh and from etcd, and revokes their
    certificates. If the member that signs etcd's certificates is dead, this node takes over. If
    etcd has lost its quorum, the command starts a new cluster from the surviving data.

    If the dead member was the only relay of members behind NAT, name only the relay. The new
    machine then joins first, and the dead member is removed once the other members are back. The
    command prints what to run on which machine. On a terminal it waits for those steps. Otherwise
    it exits with status 4, and continues when you run it again.

    The command refuses a member that still responds. It shows its plan and asks before it changes
    anything. Run it again to finish an interrupted run, or to print the tokens again.

    Special cases:

    The member that invited the dead members needs no --key, unless the signer is among them.

    If the signer died before the mesh had a recovery key, add --from.
    """
    if passphrase_file and source is None:
        raise UsageError("--passphrase-file can only be used with --from")
    if len(names) > MAX_DEAD:
        raise UsageError(f"at most {MAX_DEAD} members can be replaced at a time")
    ask = partial(prompt.read_passphrase, host.console, passphrase_file, twice=False)
    # The cache keeps a repeated survey from prompting again.
    open_files = cache(partial(signer_files.open_from, host, source, ask)) if source else None
    given = {"--key": key, "--from": source, "--passphrase-file": passphrase_file}
    options = [word for option, value in given.items() if value for word in (option, str(value))]
    options += ["--yes"] if yes else []
    order = Order(names=tuple(names), key_file=key, open_files=open_files, options=tuple(options))
    spec = spec_file.load(host)
    if dry_run:
        yield _dry_run(replace_survey.survey(host, spec, order), order)
        return
    confirm = partial(_confirm, host, order, yes=yes)
    result = replace_flow.replace(host, spec, order, confirm)
    # Output that is captured would hide the token for as long as the command waits.
    while result.found.must_wait and sys.stdout.isatty():
        yield _waiting(result, waits=True)
        confirm = partial(_confirm_losses, host, order, yes=yes)
        result = replace_flow.wait(host, spec, order, confirm, result.found)
    if result.found.must_wait:
        yield _waiting(result, waits=False)
    else:
        yield _replaced(host, spec, result, order)


def _dry_run(found: Survey, order: Order) -> Report:
    plan = replace_flow.plan(found)
    cautions = [*_cautions(found, order, of_disks=True), *_already_replaced(found, order)]
    return report(
        "keel.plan/1",
        "\n\n".join((render.plan_text(plan), *cautions)),
        **render.plan_fields(plan),
        cautions=cautions,
    )


def _confirm_losses(host: Host, order: Order, found: Survey, *, yes: bool) -> None:
    """Show the repairs that the first plan could not name. Ask only if they lose something."""
    if not found.must_wait:
        loses = found.needs_reset or found.needs_new_root or found.outdated_copy is not None
        _confirm(host, order, found, yes=yes or not loses)


def _confirm(host: Host, order: Order, found: Survey, *, yes: bool) -> None:
    steps = f"This command will:\n{render.plan_list(replace_flow.plan(found))}"
    host.console.say("\n\n".join((steps, *_cautions(found, order))) + "\n")
    if yes:
        return
    if not sys.stdin.isatty():
        raise Refused(
            "replace-not-confirmed",
            "cannot ask for confirmation, because standard input is not a terminal",
            "run the command again with --yes",
        )
    doubted = join_names(member.display for member in _maybe_running(found))
    if not prompt.agrees(
        host.console, f"Remove {doubted}, which may be running?" if doubted else "Continue?"
    ):
        raise Refused(
            "replace-not-confirmed",
            "the replacement was not confirmed, so nothing was changed",
            "run the command again and answer y, or add --yes",
        )


def _cautions(found: Survey, order: Order, *, of_disks: bool = False) -> Iterator[str]:
    """What the operator has to know before the replacement. No sentence has a line break.

    `of_disks` adds a caution about the old disks. Only a dry run sets it, because a real run names
    the disks in its next steps.
    """
    if found.lost_relay is not None:
        yield _cut_off(found, found.lost_relay)
    dead = join_names(member.display for member in found.dead)
    if dead:
        old = join_names(
            f"the old {one.name} ({one.member.display})" if one.newcomer else one.member.display
            for one in found.targets
            if one.member
        )
        erase = "Erase a dead machine's disk before you give it away, because it still has keys."
        yield _paragraph(
            f"Switch {old} off permanently.",
            "keel cannot tell a dead machine from a broken link.",
            *([erase] if of_disks else []),
        )
    if len(found.dead) > max(1, len(found.survivors)) and not found.must_wait:
        yield _paragraph(
            "At least half of the members do not respond. This node may itself be cut off, or may"
            " have been replaced while it was offline.",
            f"If {dead} are running, this command splits the mesh in two.",
        )
    if dead and found.needs_reset:
        yield (
            f"The last writes to etcd may have reached only {dead}. Those writes are lost.\n"
            "If old voters run again, they may keep serving their own programs with old data."
        )
    if found.credentials:
        # Only the dead member knew whether a credential was created with --owner or with --out.
        lines = ["These credentials will be revoked. Create them again:"]
        lines += [
            f"  on the new {member}: keel mesh etcd credentials {name} OPTIONS"
            for member, name in found.credentials
        ]
        lines.append("Use the same OPTIONS as before: --owner USER --run COMMAND, or --out DIR.")
        yield "\n".join(lines)
    # Members announce their IPv4 range, which guests need, but not their bridges.
    if with_ipv4 := join_names(member.display for member in found.dead if member.ipv4_range):
        yield _paragraph(
            f"Any guests and containers of {with_ipv4} stay cut off until you set them up on the"
            " new machine. keel copies neither network.bridges nor /etc/wireguard.",
            'See "Replace the member" in docs/guests.md.',
        )
    if found.outdated_copy is not None:
        yield (
            f"The copy of the signer's files is from {codec.time_text(found.outdated_copy.time)},"
            " and is not the newest.\nLater certificates of the dead members cannot be revoked."
        )
    if found.needs_new_root:
        yield (
            "No reachable member has a copy of the root's key, so a new root replaces it.\n"
            "etcd restarts on all members, and credentials created with --out stop working.\n"
            "If an offline member has the key, start that member. For an export, add --from."
        )
    if of_disks and found.signer_files is not None and not found.regains_key:
        yield (
            "The old signer's disk has the key of etcd's root certificate. If you cannot"
            " erase that disk, replace the root afterwards.\n"
            "See docs/root-certificate.md."
        )
    if _maybe_running(found):
        yield _doubt(found, order)


def _maybe_running(found: Survey) -> list[Member]:
    return [member for member in found.dead if member.key in found.unreachable]


def _reasons(found: Survey, members: Iterable[Member]) -> Iterator[str]:
    for member in sorted(members, key=lambda member: member.display):
        if path := found.unreachable.get(member.key):
            reason = unreachable.reason(found.node, member.display, path)
            yield f"{member.display} may be running: {reason}."
        else:
            yield f"{member.display} does not respond."


def _cut_off(found: Survey, lost: LostRelay) -> str:
    names = join_names(member.display for member in lost.cut_off)
    return _paragraph(*_reasons(found, lost.cut_off), f"Keep {names} running, and in the mesh.")


def _doubt(found: Survey, order: Order) -> str:
    """Say why members that are named as dead may be running, and how to keep them."""
    doubted = _maybe_running(found)
    needed = {key for member in doubted for key in found.unreachable[member.key].needs}
    dead = {*needed, *found.retry.dead} - {member.key for member in doubted}
    command = commands.replace(found.node.view, dead, order.options)
    names = join_names(member.display for member in doubted)
    remedy = f"A removal is permanent. To keep {names}, run this command instead:"
    return f"{_paragraph(*_reasons(found, doubted), remedy)}\n  {command}"


def _paragraph(*sentences: str) -> str:
    return "\n".join(sentences)


def _already_replaced(found: Survey, order: Order) -> list[str]:
    """Say how to name the new machine, because the operator may have meant that machine."""
    return [
        f"the old {one.name} has already been replaced. If the new {one.name} is dead too, name it"
        f" as {succession.of(found.node.view, one.newcomer.key).exact_name}"
        for one in found.targets
        if one.newcomer and not one.member and one.name in order.names
    ]


def _waiting(result: Replaced, *, waits: bool) -> Report:
    """Report a replacement that needs commands on other machines. The last command is this one."""
    steps = result.next_commands[:-1] if waits else result.next_commands
    state = "nothing was removed yet" if result.found.dead else "the replacement is not finished"
    lines = [f"{state}. Run these commands:"]
    for number, one in enumerate(steps, 1):
        where = one.on or "the new machine"
        if waits and one.on == result.found.node.name:
            where += ", in another terminal"
        lines += [f"  {number}. on {where}: {one.command}", f"     ({one.why})"]
    notes = ["\n".join(lines)]
    lost = result.found.lost_relay
    if lost is not None and (lost.relay.newcomer is None or lost.successor_responds):
        notes.append(f"hint: {next_commands.if_stuck(result.found, lost)}")
    if waits:
        notes.append("this command then finishes. If you interrupt it, run it again later")
    return _report(result, "", notes, exit=Exit.INCOMPLETE)


def _replaced(host: Host, spec: Spec, result: Replaced, order: Order) -> Report:
    notes = [f"not finished yet: {wait.text}" for wait in result.waiting]
    found = result.found
    has_repaired = found.takes_over or found.needs_reset
    if not has_repaired:
        notes += _already_replaced(found, order)
    if result.invites:
        notes += accept.notes_on_tokens(host, spec)
    joined = {one.name for one in found.targets if one.newcomer and (one.member or has_repaired)}
    steps = (*_steps(State(host), spec, result, joined), *next_steps.delete_key(order.key_file))
    text = f"Replaced {join_names(joined)}." if joined else "Nothing to do."
    return _report(result, text, (*notes, *next_steps.as_notes(steps)))


def _steps(state: State, spec: Spec, result: Replaced, joined: Collection[str]) -> Iterator[str]:
    """The command for a new root names the signer, so it comes before a move of the signer."""
    awaited = [one.successor.name for one in result.invites if one.successor]
    if awaited:
        expires = codec.format_time(min(invite.expires for invite in result.invites))
        token = "the token" if len(awaited) == 1 else "each machine's token"
        names = join_names(awaited)
        yield f"run `keel mesh join` on the new {names} before {expires}, with {token}"
    new = join_names({*awaited, *joined})
    if new and state.host.files.names(state.host.paths.service_copies):
        copy = f"keel spec copy {state.node.name}"
        yield f"install the services' programs on the new {new}, then run `{copy}` there"
    elif new and sharing.offer_of(spec).values:
        yield f"run `keel spec copy {state.node.name}` on the new {new}"
    yield from _erase_disks(state, result.found)
    for one in result.next_commands:
        if one.on:
            yield f"run `{one.command}` on {one.on} ({one.why})"


def _erase_disks(state: State, found: Survey) -> Iterator[str]:
    signer = signer_member(state)
    holders = {one.name for one in found.targets if exposed_root.holders(state, (one.key,))}
    for name in sorted({target.name for target in found.targets}):
        erase = f"erase the old {name}'s disk"
        if signer is None or name not in holders:
            yield erase
        else:
            on = signer.display
            yield (
                f"{erase}, which has etcd's root key. If you cannot, run `keel mesh etcd rotate-ca"
                f" start --follow` on {on}. After a theft, follow {AFTER_A_THEFT}"
            )


def _report(result: Replaced, text: str, notes: Sequence[str], *, exit: Exit = Exit.DONE) -> Report:
    """Standard output has the tokens, or else `text`."""
    found = result.found
    invites = {one.successor.name: one for one in result.invites if one.successor}
    cut_off = found.lost_relay.cut_off if found.lost_relay else ()
    return report(
        "keel.replace/1",
        "\n".join(f"{name}: {invite.token}" for name, invite in invites.items()) or text,
        tokens=token_rows(invites),
        joined=list(dict.fromkeys(one.name for one in found.targets if one.newcomer)),
        removed=[] if found.must_wait else [member.display for member in found.dead],
        took_over_signing=found.takes_over,
        reset=found.needs_reset,
        unreachable=sorted(member.display for member in cut_off),
        next=documents(result.next_commands),
        not_yet=render.waiting_rows(result.waiting),
        notes=notes,
        exit=exit,
    )
