"""`keel spec copy`, and the same step at the end of `keel mesh join`."""

import sys
from collections.abc import Iterator

from keel.cli import prompt, render, spec as spec_commands
from keel.cli.command_types import Report, argument, changes, flag, report
from keel.mesh.membership import members
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.mesh.reconcile import shared_settings
from keel.mesh.reconcile.shared_settings import Proposal
from keel.ports import Host
from keel.results.errors import Exit, KeelError, Refused
from keel.spec.model import DirectoryCopy
from keel.values.record_types import fields_of, replace


@changes(
    "keel spec copy berlin",
    argument("member", "NODE", "the name or address of the member that has the settings"),
    flag("--exact", "also remove the entries and values that the other member does not have"),
    flag("--yes", "do not ask for confirmation on a terminal"),
    resume="run the same command again to continue. If that member is down, `keel spec apply`"
    " applies what was already copied",
)
def copy(host: Host, *, member: str, yes: bool, as_json: bool, exact: bool = False) -> Report:
    """Copy the mesh-wide settings of another member into this node's spec, and apply the spec.

    The settings are monitor.channels, backup.copies, backup.recipient, backup.keep,
    network.ipv4_range and the section etcd. The command shows the changes, and asks for
    confirmation on a terminal. It keeps the comments in /etc/keel/spec.yaml.

    The command also adds the services of that member and of removed members, if their units are
    installed here. It never changes or removes a service.

    Without --exact, the command removes no entry and no value. Use --exact after you have corrected
    or removed a URL on the other member.

    An entry that runs a command is never copied, nor is the heartbeat. The command also leaves out
    what would have another meaning on this machine, such as a URL with localhost. It names
    everything that it leaves out. Even --exact keeps this node's own entries of those kinds.

    The exit status is 4 if you must confirm a network change yourself. Run `keel network confirm`
    and then this command again.
    """
    source = members.find(store.require(host).view, member)
    proposal = shared_settings.propose(host, source, exact=exact)
    if host.dry_run or not proposal.plan:
        _say(host, *_remarks(proposal))
    elif not _agrees(host, proposal, asks=may_ask(as_json) and not yes):
        raise Refused(
            "copy-not-confirmed",
            "the copy was not confirmed, so nothing was changed",
            "run the command again and answer y, or add --yes",
        )
    return _copy(host, proposal)


def may_ask(as_json: bool) -> bool:
    """Whether a person reads the questions and can answer them."""
    return not as_json and bool(sys.stdin) and sys.stdin.isatty() and sys.stderr.isatty()


def after_join(host: Host, inviter: Member, *, asks: bool, is_repeated: bool) -> Report:
    """Copy the inviter's settings. An error becomes a note, because the join has succeeded.

    With `asks`, this is only an offer, which does not affect the join's exit status. A repeated
    join also applies what an interrupted one has copied.
    """
    later = f"hint: run `keel spec copy {inviter.display}` to copy the settings later"
    try:
        proposal = shared_settings.propose(host, inviter)
        if not proposal.comparison.changes and not (is_repeated and proposal.plan):
            nothing = () if asks else (f"{inviter.display} has no further settings to copy",)
            return Report(notes=(*nothing, *_remarks(proposal)))
        if not _agrees(host, proposal, asks=asks):
            return Report(notes=(later,))
        copied = _copy(host, proposal)
    except KeelError as error:
        notes = (f"the settings were not copied and applied: {error.summary()}",)
        hints = (f"hint: {error.remedy()}", *(() if "spec copy" in error.remedy() else (later,)))
        copied = Report(notes=(*notes, *hints), exit=Exit.INCOMPLETE, failed=True)
    return replace(copied, exit=Exit.DONE, failed=False) if asks else copied


def _agrees(host: Host, proposal: Proposal, *, asks: bool) -> bool:
    """Show the plan, and ask for confirmation if `asks` is set."""
    name = proposal.source.display
    heading = f"To copy the settings of {name} and apply {host.paths.spec}, keel will:"
    _say(host, f"{heading}\n{render.plan_list(proposal.plan)}", *_remarks(proposal))
    return not asks or prompt.agrees(host.console, f"Copy the settings of {name}?")


def _say(host: Host, *lines: str) -> None:
    for line in lines:
        host.console.say(render.harmless(line))


def _remarks(proposal: Proposal) -> Iterator[str]:
    name = proposal.source.display
    for remark in proposal.comparison.left_out:
        yield f"Left out of {remark.setting}: {remark.text}."
    for remark in proposal.comparison.kept:
        yield f"Kept in {remark.setting}: {remark.text}, which {name} does not have."


def _copy(host: Host, proposal: Proposal) -> Report:
    name, comparison = proposal.source.display, proposal.comparison
    done = shared_settings.copy(host, proposal)
    applied = spec_commands.report_applied(host, done)
    if comparison.changes:
        text = f"Copied the settings of {name}."
    elif done.changed or done.value.waiting:
        text = applied.text
    else:
        text = f"Nothing to do: {name} has no further settings to copy."
    return report(
        "keel.spec-copy/1",
        text,
        member=name,
        copied=[{"setting": one.setting, "text": one.text} for one in comparison.changes],
        left_out=[fields_of(remark) for remark in comparison.left_out],
        kept=[fields_of(remark) for remark in comparison.kept],
        applied=applied.document,
        notes=(*applied.notes, *_how_to_remove(proposal), *_tests(proposal)),
        exit=applied.exit,
    )


def _how_to_remove(proposal: Proposal) -> Iterator[str]:
    if proposal.comparison.has_surplus:
        name = proposal.source.display
        yield f"hint: to remove what {name} does not have, run `keel spec copy {name} --exact`"


def _tests(proposal: Proposal) -> Iterator[str]:
    """A destination may need a mount or a package, so keel does not claim that it works here."""
    entries = [change.value for change in proposal.comparison.changes if change.is_entry]
    directories = [entry.path for entry in entries if isinstance(entry, DirectoryCopy)]
    if len(entries) > len(directories):
        yield "hint: run `keel mesh etcd alert --test` to test the alerts of this node"
    if directories:
        yield (
            f"hint: make {members.join_names(directories)} available on this node, too. On a member"
            " with etcd, `keel mesh etcd backup now` tests the copies"
        )
