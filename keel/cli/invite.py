"""`keel mesh invite`: make, list and cancel invites."""

import re
from collections.abc import Iterator
from datetime import datetime, timedelta

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, argument, changes, changes_text, either, flag, report
from keel.errors import UsageError
from keel.mesh import etcd_hooks
from keel.mesh.invite import files, invite_state
from keel.mesh.lifecycle import inviter
from keel.mesh.node import spec_file, store
from keel.ports import Deadline, Host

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
        flag("--list", "show the invites known here"),
        argument("--cancel", "ID", "cancel by ID prefix; a node that claimed it is removed"),
    ),
    argument("--life", "TIME", "the invite's lifetime, as in 30m; 24h by default and at most"),
    read_only=lambda options: options["list"],
    resume="an invite that was made stays open: `keel mesh invite --list` shows it,"
    " `keel mesh invite --cancel ID` ends it; the same command again makes another",
)
def invite(
    host: Host, *, wait: bool, list: bool, cancel: str | None, life: str | None
) -> Iterator[Report]:
    """Prints one token on stdout, for one node and at most 24 hours. Whoever has it can join: pass
    it on as you would a password."""
    if life is not None and (list or cancel is not None):
        raise UsageError("--life is for a new invite; --list and --cancel make none")
    if list:
        yield _list(host)
    elif cancel is not None:
        done = inviter.cancel(host, spec_file.load(host), cancel)
        yield report("keel.cancel/1", changes_text(done.changed), invite=done.value.invite)
    else:
        yield from _create(host, parse_life(life or DEFAULT_LIFE), wait=wait)


def _create(host: Host, life: timedelta, *, wait: bool) -> Iterator[Report]:
    etcd_fields = etcd_hooks.token_info(host, store.require(host))
    spec = spec_file.load(host)
    created = inviter.make_invite(host, spec, etcd_fields, life=life)
    token, expires = created.token.reveal().decode(), codec.format_time(created.state.expires)
    yield report(
        "keel.invite/1",
        token,
        invite=created.state.invite,
        token=token,
        expires=expires,
        notes=(
            f"invite {created.state.invite} is good for one node until {expires}",
            "hint: `keel mesh join` on the new node asks for the token; keep it secret",
        ),
    )
    if wait:
        deadline = Deadline.after(host.clock, life.total_seconds())
        spent = inviter.wait_until_spent(host, created.state.invite, deadline)
        name = spent.claim.name if spent.claim else "<unknown>"
        yield Report(notes=(f"member/{name} joined",))


def _list(host: Host) -> Report:
    now = host.clock.now()
    rows = [_row(state, now) for state in files.load_invites(host)]
    text = render.table(("INVITE", "STATE", "NODE", "EXPIRES"), rows)
    notes = () if rows else ("no invite was made on this node",)
    return report("keel.invites/1", text, invites=rows, notes=notes)


def _row(state: invite_state.InviteState, now: datetime) -> dict[str, str]:
    late = state.phase in invite_state.OPEN and now >= state.expires
    phase = invite_state.InvitePhase.EXPIRED if late else state.phase
    return {
        "invite": state.invite,
        "state": "frozen" if state.frozen and phase in invite_state.OPEN else phase.value,
        "node": state.claim.name if state.claim else "",
        "expires": codec.format_time(state.expires),
    }


def parse_life(text: str) -> timedelta:
    """A time span as systemd writes it, such as 30m, 90min or 1h 30m."""
    spans = _SPAN.findall(text.lower())
    if not spans or _SPAN.sub("", text.lower()) or any(unit not in UNITS for _, unit in spans):
        raise UsageError("--life: a time is a number and s, m or h, as in 30m or 1h30m")
    return timedelta(seconds=sum(int(number) * UNITS[unit] for number, unit in spans))
