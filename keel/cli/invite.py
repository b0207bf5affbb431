"""The commands `keel mesh invite` and `keel mesh accept`, which manage this node's invites."""

import re
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from keel.cli import render
from keel.cli.command_types import Report, argument, changes, either, flag, report
from keel.formats import codec
from keel.mesh import etcd_hooks
from keel.mesh.invite import files, invite_state
from keel.mesh.invite.invite_state import InviteState
from keel.mesh.lifecycle import (
    accept as accept_flow,
    invite_cancellation,
    inviter,
    join_site,
    reconnect,
)
from keel.mesh.lifecycle.joiner import Joined
from keel.mesh.membership.members import join_names, name_of
from keel.mesh.node import spec_file, store, units
from keel.mesh.reconcile import received
from keel.ports import Deadline, Host
from keel.results.errors import UsageError
from keel.spec.host_names import is_host_name, parse_host_name
from keel.spec.model import Spec
from keel.values.types import Endpoint, NodeName

DEFAULT_LIFE = "24h"
UNITS = {
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86400),
}
_SPAN = re.compile(r"([0-9]{1,6}) ?([a-z]+) ?")


@changes(
    "keel mesh invite --wait",
    either(
        flag("--wait", "wait until the new node has joined"),
        flag("--list", "list the invites that this node has created"),
        argument(
            "--cancel",
            "ID",
            "cancel the invite whose ID starts with ID, and remove a node that has begun to join"
            " with it",
        ),
    ),
    argument(
        "--life", "TIME", "set how long the token is valid, such as 30m (default and maximum: 24h)"
    ),
    read_only=lambda options: options["list"],
    resume="if an invite was created, it stays open. Run `keel mesh invite --list` to see it, and"
    " `keel mesh invite --cancel ID` to cancel it. The same command again creates another invite",
)
def invite(
    host: Host, *, wait: bool, list: bool, cancel: str | None, life: str | None
) -> Iterator[Report]:
    """Create an invite for one new node, and print its token.

    Run `keel mesh join` on the new node, and paste the token there. The token works once, and is
    valid for 24 hours unless you set --life.

    Anyone who has the token can join the mesh, so handle it like a password.
    """
    if life is not None and (list or cancel is not None):
        raise UsageError("--life cannot be used with --list or --cancel")
    if list:
        yield _list(host)
    elif cancel is not None:
        cancelled = invite_cancellation.cancel(host, spec_file.load(host), cancel).value.invite
        yield report("keel.cancel/1", f"Cancelled invite {cancelled}.", invite=cancelled)
    else:
        yield from _create(host, parse_life(life or DEFAULT_LIFE), wait=wait)


def _create(host: Host, life: timedelta, *, wait: bool) -> Iterator[Report]:
    spec = spec_file.load(host)
    if not host.dry_run:  # A dry run sends no request.
        received.refuse_invite_if_restored(host)
    etcd_fields = etcd_hooks.token_info(host, store.require(host))
    site_notes = join_site.notes_for_inviter(host, spec, store.require(host))
    created = inviter.make_invite(host, spec, etcd_fields, life=life)
    token = created.token.reveal().decode()
    expires = codec.format_time(created.state.expires)
    yield report(
        "keel.invite/1",
        token,
        invite=created.state.invite,
        token=token,
        expires=expires,
        notes=(
            f"invite {created.state.invite} is valid for one node until {expires}",
            "hint: run `keel mesh join` on the new node and paste the token. Keep the token secret",
            *accept_flow.notes_on_tokens(host, spec),
            *site_notes,
        ),
    )
    if wait:
        deadline = Deadline.after(host.clock, life.total_seconds())
        spent = inviter.wait_until_spent(host, created.state.invite, deadline)
        name = spent.claim.name if spent.claim else "the new node"
        yield Report(notes=(f"{name} has joined the mesh",))


def _parse_target(text: str) -> Endpoint | str:
    """A hint has the placeholder ADDRESS, which must not be taken for a host name."""
    if is_host_name(text) and not text.startswith("ADDRESS:"):
        return parse_host_name(text)
    return Endpoint.parse(text)


@changes(
    "keel mesh accept ef8c5a57 203.0.113.7:51820",
    argument("invite", "ID", "the ID of the invite, or its beginning"),
    argument(
        "endpoints",
        "ADDRESS:PORT",
        "the new node's address or host name, and its UDP port",
        nargs="+",
        type=_parse_target,
    ),
    resume="this node keeps connecting to the new node while the invite is open. Run"
    " `keel mesh invite --list` to see whether the node has joined",
)
def accept(host: Host, *, invite: str, endpoints: Sequence[Endpoint | str]) -> Report:
    """Connect to a new node that cannot reach this node, so that the new node can join.

    You need this command if this node is behind NAT and the new node has a public address. When
    `keel mesh join` gets no response, it prints the complete command. Run that command on the
    member that printed the token, while the join is still running.

    The command tries the addresses in turn, and waits up to two minutes for the join to finish. The
    arguments are not secret, and the new node still needs the token.
    """
    done = accept_flow.accept(host, spec_file.load(host), invite, endpoints)
    state = done.value
    name = state.claim.name if state.claim else "a node"
    if done.changed:
        text = f"Added {name} to the mesh."
    else:
        text = f"Nothing to do: {name} has already joined with this invite."
    return report("keel.accept/1", text, invite=state.invite, node=name)


def token_rows(invites: Mapping[NodeName, InviteState]) -> list[dict[str, object]]:
    """Return the JSON field `tokens`, for invites by the name of the node that is to use them."""
    return [
        {"name": name, "token": one.token, "invite": one.invite, "expires": one.expires}
        for name, one in invites.items()
    ]


def join_for_replacement(
    host: Host, spec: Spec, joined: Joined, fields: Mapping[str, Any]
) -> Report:
    """End a join on the successor of a relay, or on a member that reconnects to that successor.

    etcd can do nothing before `keel mesh replace` has finished, so the timers take care of it.
    """
    node = joined.node
    etcd = etcd_hooks.token_info(host, node)
    invites = {
        member.name: invite
        for member, invite in reconnect.invite_cut_off(host, spec, joined, etcd).items()
    }
    invites = dict(sorted(invites.items()))
    units.trigger_sync(host)
    units.trigger_tend(host)
    if joined.was_member:
        lines = [f"Reconnected {node.name} to the mesh through the new {joined.inviter.name}."]
    else:
        lines = [f"Joined the mesh as {name_of(node.roster, node.key)}."]
    lines += [f"{name}: {invite.token}" for name, invite in invites.items()]
    notes = []
    if invites:
        token = "the token" if len(invites) == 1 else "each member's token"
        notes.append(
            f"hint: run `keel mesh join` on {join_names(invites)}, and paste {token}. Leave out a"
            " member that is dead"
        )
    notes.append(
        "`keel mesh replace` finishes once the members reach each other. If that command has"
        " ended, run it again"
    )
    return report(
        "keel.join/1",
        "\n".join(lines),
        **fields,
        inviter=joined.inviter.display,
        tokens=token_rows(invites),
        notes=notes,
    )


def _list(host: Host) -> Report:
    now = host.clock.now()
    rows = [_row(state, now) for state in files.load_invites(host)]
    text = render.table(("INVITE", "STATE", "NODE", "EXPIRES"), rows)
    notes = () if rows else ("this node has no open or recently closed invites",)
    return report("keel.invites/1", text, invites=rows, notes=notes)


def _row(state: invite_state.InviteState, now: datetime) -> dict[str, str]:
    expired = state.phase in invite_state.OPEN and now >= state.expires
    phase = invite_state.InvitePhase.EXPIRED if expired else state.phase
    return {
        "invite": state.invite,
        "state": phase.value,
        "node": state.claim.name if state.claim else "",
        "expires": codec.format_time(state.expires),
    }


def parse_life(text: str, option: str = "--life") -> timedelta:
    """Parse a time span in systemd's notation, such as 30m, 90min or 1h 30m."""
    spans = _SPAN.findall(text.lower())
    if not spans or _SPAN.sub("", text.lower()) or any(unit not in UNITS for _, unit in spans):
        raise UsageError(f"{option} needs a number with the unit s, m or h, such as 30m or 1h30m")
    return timedelta(seconds=sum(int(number) * UNITS[unit] for number, unit in spans))
