"""`keel mesh replace`."""

import os
import sys
from collections.abc import Iterator, Sequence
from functools import cache, partial
from pathlib import Path

from keel import codec
from keel.cli import prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, flag, report
from keel.errors import Refused, UsageError
from keel.mesh.etcd.signer import export as signer_export, state as signer_state
from keel.mesh.lifecycle import accept
from keel.mesh.membership.members import join_names
from keel.mesh.node import spec_file, store
from keel.mesh.recovery.consent import MAX_DEAD
from keel.mesh.replace import replace as replace_flow, survey as replace_survey
from keel.mesh.replace.replace import Replaced
from keel.mesh.replace.survey import Order, Survey
from keel.ports import Host


@changes(
    "keel mesh replace a --key recovery.key",
    argument("names", "NAME", "a member that is permanently lost", nargs="+"),
    argument("--key", "FILE", "the recovery key, from `keel mesh recovery-key`", type=absolute),
    argument(
        "--from",
        "PATH",
        "if the signer is dead and the mesh has no recovery key: an export of the signer's keys, or"
        " a copy of its /var/lib/keel/etcd",
        dest="source",
        type=absolute,
    ),
    argument("--passphrase-file", "FILE", "with --from: read the export's passphrase from FILE"),
    flag("--yes", "do not ask for confirmation"),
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
) -> Report:
    """Replace dead members with new machines.

    Run this command with --key on any surviving member, and name all dead members. It prints a
    token for each of them. Run `keel mesh join` with that token on a new machine, which then has
    the old name.

    The command removes the dead members from the mesh and from etcd, and revokes their
    certificates. If the member that signs etcd's certificates is dead, this node takes over. If
    etcd has lost its quorum, the command starts a new cluster from the surviving data.

    The command refuses a member that still responds. It shows its plan and asks before it changes
    anything. Run it again to finish an interrupted run, or to print the tokens again.

    If the mesh has no recovery key, run the command on the member that invited the dead members. On
    any other member it prints the commands to use instead.
    """
    if passphrase_file and source is None:
        raise UsageError("--passphrase-file can only be used with --from")
    if len(names) > MAX_DEAD:
        raise UsageError(f"at most {MAX_DEAD} members can be replaced at a time")
    read_export = None
    if source is not None:  # cached, so that a repeated survey does not prompt again
        read_export = cache(partial(_read_export, host, source, passphrase_file))
    order = Order(names=tuple(names), key_file=key, read_export=read_export)
    spec = spec_file.load(host)
    if dry_run:
        return _dry_run(replace_survey.survey(host, spec, order))
    replaced = replace_flow.replace(host, spec, order, partial(_confirm, host, yes=yes))
    return _replaced(replaced, accept.notes_on_tokens(host, spec))


def _read_export(host: Host, source: Path, passphrase: str | None) -> signer_state.SignerState:
    if os.path.isdir(source):
        return signer_state.collect(host, store.require(host), source)
    encrypted = signer_export.read_export(source)
    host.console.end()
    return signer_export.decrypt(encrypted, prompt.read_passphrase(passphrase, twice=False))


def _dry_run(found: Survey) -> Report:
    plan, cautions = replace_flow.plan(found), [*_cautions(found), *_already_replaced(found)]
    return report(
        "keel.plan/1",
        "\n\n".join((render.plan_text(plan), *cautions)),
        **render.plan_fields(plan),
        cautions=cautions,
    )


def _confirm(host: Host, found: Survey, *, yes: bool) -> None:
    steps = f"This command will:\n{render.plan_list(replace_flow.plan(found))}"
    host.console.say("\n\n".join((steps, *_cautions(found))) + "\n")
    if yes:
        return
    if not sys.stdin.isatty():
        raise Refused(
            "replace-not-confirmed",
            "cannot ask for confirmation, because standard input is not a terminal",
            "run the command again with --yes",
        )
    if not prompt.agrees("Continue?"):
        raise Refused(
            "replace-not-confirmed",
            "the replacement was not confirmed, so nothing was changed",
            "run the command again and answer y, or add --yes",
        )


def _cautions(found: Survey) -> Iterator[str]:
    """What the operator has to know before the replacement. Each paragraph fits in 80 columns."""
    dead = join_names(member.display for member in found.dead)
    if dead:
        yield (
            f"Switch {dead} off permanently.\nkeel cannot tell a dead machine from a broken link."
            "\nErase a dead machine's disk before you give it away, because it still has keys."
        )
    if dead and found.needs_reset:
        yield (
            f"The last writes to etcd may have reached only {dead}. Those writes are lost.\n"
            "If old voters run again, they may keep serving their own programs with old data."
        )
    if found.credentials:
        lines = ["These credentials will be revoked. Create them again:"]
        lines += [
            f"  on the new {member}: keel mesh etcd credentials {name} --owner USER"
            for member, name in found.credentials
        ]
        lines.append("For a program on another machine, use --out DIR instead of --owner USER.")
        yield "\n".join(lines)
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
    if found.signer_files is not None:
        yield (
            "The old signer's disk has the key of etcd's root certificate. If that disk is\n"
            "not in your hands, run `keel mesh etcd rotate-ca` after the replacement."
        )


def _already_replaced(found: Survey) -> list[str]:
    return [
        f"{one.name} has already been replaced. If the new {one.name} is dead too, name it as"
        f" {one.newcomer.exact_name}"
        for one in found.targets
        if one.newcomer
    ]


def _replaced(result: Replaced, token_notes: Sequence[str]) -> Report:
    invites = {one.successor.name: one for one in result.invites if one.successor}
    lines = [f"{name}: {invite.token}" for name, invite in invites.items()]
    notes = [f"not finished yet: {wait.text}" for wait in result.waiting]
    notes += _already_replaced(result.found)
    if invites:
        expires = codec.format_time(min(invite.expires for invite in invites.values()))
        notes.append(
            f"hint: run `keel mesh join` on the new {join_names(invites)} before {expires}, and"
            " paste the token of that name"
        )
        notes += token_notes
    has_repaired = result.found.signer_files is not None or result.found.needs_reset
    return report(
        "keel.replace/1",
        "\n".join(lines) or ("No token is needed." if has_repaired else "Nothing to do."),
        tokens=[
            {
                "name": name,
                "token": invite.token,
                "invite": invite.invite,
                "expires": invite.expires,
            }
            for name, invite in invites.items()
        ],
        joined=[one.name for one in result.found.targets if one.newcomer],
        removed=[member.display for member in result.found.dead],
        took_over_signing=result.found.takes_over,
        reset=result.found.needs_reset,
        not_yet=render.waiting_rows(result.waiting),
        notes=notes,
    )
