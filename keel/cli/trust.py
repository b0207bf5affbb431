"""`keel mesh trust`."""

from keel.cli import render
from keel.cli.command_types import (
    Report,
    argument,
    changes,
    changes_text,
    reads,
    report,
)
from keel.mesh.lifecycle import trust
from keel.mesh.node import spec_file
from keel.ports import Host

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
    done = trust.change(host, spec_file.load(host), member, add=add)
    return report("keel.trust-change/1", changes_text(done.changed), member=done.value.display)
