"""The commands `keel mesh create|join|leave|up|log`."""

import sys
from functools import cache, partial
from pathlib import Path
from typing import Any

from keel.cli import invite, prompt, recovery_key, remove, render, spec_copy
from keel.cli.command_types import Report, absolute, argument, changes, either, flag, report
from keel.mesh import etcd_hooks
from keel.mesh.etcd.cluster import quorum_policy
from keel.mesh.invite.token import Token
from keel.mesh.lifecycle import (
    create as create_flow,
    join_mode,
    join_report,
    join_site,
    joiner,
    leave as leave_flow,
    network_change,
    reconnect,
)
from keel.mesh.membership import commands
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.alerting import notify
from keel.mesh.node import self_record, spec_file, store
from keel.mesh.reconcile.repair import retry
from keel.mesh.recovery import first_key, key as recovery_keys, rollout
from keel.ports import Host
from keel.results.errors import KeelError
from keel.results.outcome import Done, Plan
from keel.spec.model import Spec
from keel.values.record_types import fields_of, replace

_SIGNER = "this node is the signer: it has the only key that can issue etcd's certificates"
_NO_RECOVERY_KEY = (
    "hint: run `keel mesh recovery-key FILE`, so that any member can take over that key"
)
_ALREADY_MEMBER = "Nothing to do: this node is already a member of mesh {}."
_COPY_SETTINGS = "copy the inviter's settings for alerts, copies, IPv4 and etcd, and apply them"
_INVITE_NOT_USED = "this command did not use the invite"


@changes(
    "keel mesh create",
    either(
        argument(
            "--recovery-key",
            "FILE",
            "write the recovery key to the new file FILE, instead of /root/recovery.key",
            dest="file",
            type=absolute,
        ),
        argument(
            "--recovery-recipient",
            "KEY",
            "instead of creating a recovery key, use this public age or SSH key",
            dest="recipient",
        ),
    ),
)
def create(host: Host, *, file: Path | None, recipient: str | None) -> Report:
    """Create a new mesh with this node as its first member.

    The command writes the mesh's recovery key to /root/recovery.key, and refuses if that file
    exists. Move the file to a safe place outside the mesh, such as a password manager. With that
    key, `keel mesh replace` can replace any dead member. Copies of snapshots are encrypted to the
    key, too.

    The command creates this node's keys and brings up the WireGuard interface. If this node can run
    etcd, it also becomes the signer, the member that issues etcd's certificates. etcd starts when
    the mesh has three members that can run it. A node can run etcd if the package keel-overlay-etcd
    is installed, and /etc/keel/spec.yaml has `installation.mode: cloud_advanced`.

    If the command is interrupted, run it again. On a node that is already in a mesh, it creates no
    second mesh, and never replaces the recovery key.
    """
    recipient = recovery_key.read_key_options(file, recipient, "--recovery-recipient")
    spec = spec_file.load(host)
    if not (file or recipient):
        file = first_key.default_file(host)
    key_steps = first_key.plan(host, file, recipient) if file or recipient else Plan()
    done = create_flow.create(host, spec, key_steps)
    node = done.value
    created_root = bool(etcd_hooks.after_create(host, spec, node))
    if key_steps:
        recovery_keys.create(host, file, recipient, replace=False, old_key=None)
    if file or recipient:
        host.files.remove(host.paths.key_due)
        rollout.distribute(host)  # An interrupted run may have stopped before this step.
    key = store.require(host).view.recovery_key
    lines = []
    notes = []
    if done.changed:
        lines.append(f"Created mesh {node.mesh} with {node.name} as its first member.")
    if key_steps:
        lines.append(recovery_key.created_text(file))
    if created_root:
        lines.append("Created etcd's root certificate.")
        if key is None:
            notes += [_SIGNER, _NO_RECOVERY_KEY]
        if join_report.has_too_few_members(node):
            lines.append(join_report.STARTS_WITH_THIRD)
    if file and not host.files.exists(file):
        notes.append(f"the mesh already has a recovery key, so {file} was not written")
        file = None
    elif file or key_steps:
        notes.append(recovery_key.next_step(file))
    return report(
        "keel.create/1",
        "\n".join(lines) or _ALREADY_MEMBER.format(node.mesh),
        **_node_fields(node),
        recovery_key=key and {"recipient": key.recipient, "path": file and str(file)},
        notes=(*notes, "hint: run `keel mesh invite` to add the next node"),
    )


@changes(
    "keel mesh join --token-file token.txt",
    argument(
        "--token-file",
        "FILE",
        "read the token from FILE, or from standard input if FILE is -, and ask nothing",
    ),
    flag(
        "--discard-pending",
        "cancel this node's unfinished join; with --token-file, then join with the new token",
    ),
    flag("--no-etcd", "join as a member that runs no etcd, and does not vote"),
    flag("--copy-settings", "also copy the inviter's settings, as `keel spec copy` does"),
)
def join(
    host: Host,
    *,
    token_file: str | None,
    discard_pending: bool,
    no_etcd: bool = False,
    copy_settings: bool = False,
    as_json: bool = False,
) -> Report:
    """Join a mesh, with a token that `keel mesh invite` printed on one of its members.

    The command asks for the token, unless you give --token-file. The token is never an argument,
    because every user of this host could read it there.

    Use --no-etcd for a further machine at a site that has a voter, so that etcd survives the loss
    of that site. The option sets `installation.mode: cloud` in /etc/keel/spec.yaml. Without
    --token-file, the command asks before a machine behind NAT becomes an additional voter.

    Without --token-file, the command also offers to copy the inviter's settings for alerts, copies,
    IPv4 and etcd. In a script, use --copy-settings. The exit status is then 4 if the node has
    joined, but the settings could not be copied or applied.

    If the inviter does not respond, the command prints a `keel mesh accept` command, with which an
    inviter behind NAT connects to this node. On a terminal the join then keeps trying for ten
    minutes. Without a terminal it gives up after one minute.

    A member that has lost its only relay also uses this command, to connect to the relay's
    successor. The successor's own join prints a token for each such member.

    If the join fails or is interrupted, run the command again with the same token. It continues
    where it stopped.
    """
    spec = spec_file.load(host)
    if discard_pending and token_file is None:
        return _discard_pending(host, spec)
    token = prompt.read_token(host.console, token_file)
    # With a token file nothing is asked, because a script may have a terminal too.
    asks = token_file is None and spec_copy.may_ask(as_json)
    no_etcd = no_etcd or _declines_vote(host, spec, token, asks=asks)
    if no_etcd:
        spec = join_mode.without_etcd(spec)
    steps = etcd_hooks.JoinSteps(host, spec, token)
    attended = sys.stderr.isatty()
    run_join = partial(
        joiner.join,
        discard=discard_pending,
        attended=attended,
        no_etcd=no_etcd,
        then=Plan.of((copy_settings, "copy-settings", "the inviter", _COPY_SETTINGS)),
    )
    done = retry.run_with_repair(host, lambda: run_join(host, spec, token, steps))
    settings = Report()
    # The copy comes before the join's tend, so that etcd can start with the copied settings.
    if copy_settings or (asks and not done.value.was_member):
        settings = spec_copy.after_join(
            host, done.value.inviter, asks=not copy_settings, is_repeated=not done.changed
        )
    joined = _finish_join(host, done, no_etcd=no_etcd)
    text = "\n".join(filter(None, (joined.text, settings.text)))
    return replace(joined, text=text, notes=(*settings.notes, *joined.notes), exit=settings.exit)


def _finish_join(host: Host, done: Done[joiner.Joined], *, no_etcd: bool) -> Report:
    joined = done.value
    spec = spec_file.load(host)  # The join may have turned etcd off.
    if reconnect.awaits_replacement(host, spec, joined):
        return invite.join_for_replacement(host, spec, joined, _node_fields(joined.node))
    etcd = join_report.EtcdNews()
    if self_record.is_capable(host, spec):
        outcome = etcd_hooks.finish_join(host, joined)
        if done.changed:
            etcd = join_report.after_join(host, joined.etcd, outcome)
        else:
            etcd = join_report.EtcdNews(notes=outcome.notes)
    elif no_etcd or host.overlay.installed():
        etcd = join_report.EtcdNews(join_report.NO_ETCD)
    notes = [f"etcd: {note}" for note in etcd.notes]
    if done.changed and not joined.was_member and self_record.is_capable(host, spec):
        notes += join_site.notes(host, joined.inviter)
    if spec.node.name not in (None, joined.node.name):
        notes.append(f"hint: set node.name in {host.paths.spec} to {joined.node.name}")
    if done.changed:
        text = f"Joined the mesh as {joined.node.name}.\n{etcd.sentence}".rstrip()
    else:
        text = _ALREADY_MEMBER.format(joined.node.mesh)
        notes.insert(0, _INVITE_NOT_USED)
    return report(
        "keel.join/1",
        text,
        **_node_fields(joined.node),
        inviter=joined.inviter.display,
        tokens=[],
        notes=(*notes, "hint: run `keel mesh status` to check the mesh"),
    )


def _discard_pending(host: Host, spec: Spec) -> Report:
    meshes = joiner.discard_pending(host, spec).value
    lines = [f"Discarded the unfinished join to mesh {mesh}." for mesh in meshes]
    text = "\n".join(lines) or "Nothing to do: this node has no unfinished join."
    return report("keel.discard/1", text, discarded=meshes)


@changes(
    "keel mesh leave",
    flag("--yes", "do not ask for confirmation; some options need --confirm instead"),
    flag("--copy", "this machine is a copy of a member: detach it, and keep the original"),
    *remove.CONSENTS,
    argument("--confirm", "NAME", "give this node's name to confirm, instead of being asked"),
)
def leave(
    host: Host, *, yes: bool, confirm: str | None, copy: bool = False, **consents: bool
) -> Report:
    """Remove this node from the mesh and from etcd.

    The command shows its steps and what the mesh loses, and then asks you to type this node's name.
    Leaving is permanent: to come back, the node needs a new invite, and it gets new keys and a new
    address. The old keys and state are moved to /var/lib/keel/left. etcd's data and its snapshots
    are kept too, and the command names their directories.

    keel refuses if etcd would lose its quorum, that is, a working majority of its voting members.
    keel also refuses on the signer, the member that issues etcd's certificates. Move that role
    first with `keel mesh etcd signer move NAME`. And keel refuses on the only member that can relay
    between two members behind NAT.

    On a copy of a member, such as a cloned VM, use --copy. The command then changes only this
    machine, which can join as a new node afterwards. The original stays a member.
    """
    if copy:
        return _detach_copy(host, yes=yes, confirm=confirm)
    consent = quorum_policy.Override(**consents) if any(consents.values()) else None
    spec = spec_file.load(host)
    node = leave_flow.check_may_leave(host)
    name = node.name
    warn = cache(host.console.say)  # After the question, only a new warning is printed.
    typed = None
    if not host.dry_run:
        if confirm is None and not yes:
            _announce_leave(host, spec, consent, warn)
        typed = prompt.ask_name(host.console, name, confirm, yes=yes)
    left = leave_flow.leave(
        host, spec, typed=typed, consent=consent, resolve_alerts=notify.resolve_all, warn=warn
    ).value
    notes = [f"this node's keys and state were moved to {host.paths.left}"]
    if left.root is not None:
        notes.append(
            f"the key of etcd's root certificate is in {left.root}. Keep it, because it may be the"
            " only copy"
        )
    if left.data:
        places = ", ".join(map(str, left.data))
        notes.append(f"etcd's data stays on this disk, unencrypted, in {places}")
        notes.append('hint: to remove keel with that data, see "Uninstall" in docs/install.md')
    unreachable = join_names(left.not_told)
    if left.not_told and left.told:
        notes.append(f"could not reach {unreachable}. The other members will pass the removal on")
    elif left.not_told:
        notes.append(f"could not reach {unreachable}, so the mesh may still list {name}")
        notes.append(
            f"hint: if `keel mesh status` on a member still lists {name},"
            f" run `{commands.remove(node.view, node.key)}` on that member"
        )
    text = f"Removed {name} (this node) from the mesh."
    return report("keel.leave/1", text, **fields_of(left), notes=notes)


def _detach_copy(host: Host, *, yes: bool, confirm: str | None) -> Report:
    node = store.require(host)
    name = node.name
    if not leave_flow.is_known_copy(host, node):
        host.console.say(
            f"warning: this machine may be the original {name}. If no other machine runs as {name},"
            " the mesh loses that member as if it had died"
        )
    typed = None
    if not host.dry_run:
        typed = prompt.ask_name(host.console, name, confirm, yes=yes, is_copy=True)
    left = leave_flow.detach_copy(host, spec_file.load(host), typed=typed).value
    places = ", ".join(map(str, (host.paths.left, *left.data)))
    notes = (
        f"the keys and the data of {name} stay on this disk, in {places}",
        f"hint: if {host.paths.spec} has the name or the endpoints of {name}, change them. Then"
        " run `keel mesh join` with a new invite",
    )
    text = f"Detached this machine from the mesh. {name} is still a member."
    return report("keel.leave/1", text, **fields_of(left), notes=notes)


def _announce_leave(
    host: Host, spec: Spec, consent: quorum_policy.Override | None, warn: leave_flow.Warn
) -> None:
    """Show the steps, and then the warnings, which are directly above the question.

    A refusal ends the command before the question. A script is refused for its missing --confirm.
    """
    warnings: list[str] = []
    try:
        plan = leave_flow.preview(host, spec, consent, warnings.append)
    except KeelError:
        if sys.stdin.isatty():
            raise
        return
    host.console.say(f"This command will:\n{render.plan_list(plan)}")
    for warning in warnings:
        warn(warning)


@changes(
    "keel mesh up",
    flag("--moved", "confirm that this disk's previous machine is permanently off"),
)
def up(host: Host, *, moved: bool = False) -> Report:
    """Bring up the WireGuard interface, with its peers and firewall rules.

    keel-mesh.service runs this command at every boot, so you rarely need to run it.

    On a new machine, a member's disk changes nothing in the mesh until the other members have shown
    that the previous machine is off. If none of them can respond, use --moved.
    """
    if moved:
        network_change.accept_move(host)
    retry.run_with_repair(
        host, lambda: network_change.mesh_up(host, spec_file.read_or_recover(host))
    )
    node = store.require(host)
    return report("keel.up/1", f"The interface of mesh {node.mesh} is up.", **_node_fields(node))


def _node_fields(node: store.Node) -> dict[str, Any]:
    return {"mesh": node.mesh, "prefix": node.prefix.compressed, "address": node.address}


def _declines_vote(host: Host, spec: Spec, token: Token, *, asks: bool) -> bool:
    """State what this node's vote may cost. Return whether the operator joins without etcd."""
    if not join_site.may_share_a_site(host, spec, token):
        return False
    host.console.say(join_site.CONSEQUENCES)
    return (
        asks
        and not host.dry_run
        and prompt.agrees(host.console, "Join without a vote, as with --no-etcd?")
    )
