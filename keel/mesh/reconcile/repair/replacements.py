"""Replaces a damaged state file. It is set aside, and status warns until the operator deletes it.

What another member has is fetched again, and what follows from other state is rebuilt. Anything
else is dropped only if its loss admits, trusts and starts nothing; a guard against the loss is on
disk before the file goes. This node's keys and the root's cannot be replaced.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path

from keel import codec
from keel.errors import Refused, StateCorrupt
from keel.mesh import etcdstate
from keel.mesh.channel import catch_up
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcd.cluster import reset
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdmsg import savereceived, verifygrants
from keel.mesh.etcdpki import certs, ledger
from keel.mesh.etcdstate import Cluster, Lived, Restored, Stage, files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.node import set_aside, store
from keel.ports import Host
from keel.record_types import replace
from keel.types import Secret

Rebuild = Callable[[Host, StateCorrupt], bytes | None]
"""Returns the file's new content, None for no file. Raises the error if it cannot."""


def replace_file(host: Host, damage: StateCorrupt, tried: set[Path]) -> None:
    """Hold the lock. `tried`: the files that wait for this one to be rebuilt."""
    rules = [rule for pattern, rule in REPLACEMENTS.items() if damage.path.match(pattern)]
    if damage.path in tried or not rules:
        raise damage
    tried.add(damage.path)
    rebuild, text = rules[0]
    while True:
        try:
            content = rebuild(host, damage) if rebuild else None
            break
        except StateCorrupt as other:  # the file that it is rebuilt from is damaged too
            replace_file(host, other, tried)
    became = f"{damage.problem}; {text}"
    set_aside.set_aside(host, damage.path, became=became, instead=content)
    host.console.say(f"{damage.path} was set aside: {became}")


def _from_copy(host: Host, damage: StateCorrupt) -> bytes:
    raw = host.files.read(host.paths.copies / damage.path.name)
    if not raw or raw == set_aside.readable(host, damage.path):
        raise damage
    return raw


def _catch_up(host: Host, _damage: StateCorrupt) -> None:
    """The lost record may be a removal, so obey nobody until rosters were exchanged."""
    catch_up.mark_behind(host)


def _pause_signing(host: Host, _damage: StateCorrupt) -> None:
    stale_signer.suspend_signing(host)


def _whole_lines(host: Host, damage: StateCorrupt) -> bytes:
    _pause_signing(host, damage)
    return ledger.readable_lines(set_aside.readable(host, damage.path) or b"")


def _restart_catch_up(host: Host, _damage: StateCorrupt) -> bytes:
    return codec.dumps(Restored(since=host.clock.now()))


def _statement(host: Host, _damage: StateCorrupt) -> bytes | None:
    """The roster's newest statement that a trusted root signed."""
    node, roots = store.require(host), files.load_roots(host)
    signed = []
    for raw in node.roster.raws.values():
        with contextlib.suppress(Refused):
            signed.append((verifygrants.check_signer(raw, roots).epoch, raw))
    return max(signed, default=(0, None))[1]


def _signing_record(host: Host, damage: StateCorrupt) -> bytes:
    """The roster's copy. If the record never got there, the signer must not guess it."""
    raw = signer_record.newest_published(host, store.require(host))
    if raw is None:
        raise damage
    return raw


def _pin_root(host: Host, _damage: StateCorrupt) -> None:
    """Accept only the statement's root with the next grant. Without one the token's pin stays."""
    with contextlib.suppress(StateCorrupt):
        if statement := signer.current_statement(State(host)):
            newest = max(statement.generations, key=lambda root: root.number)
            host.files.write(host.paths.etcd_pinned, newest.root.encode())


def _own_root(host: Host, damage: StateCorrupt) -> bytes:
    key = certs.load_key(Secret(host.files.read(damage.path.with_name("root.key")) or b""))
    for root in files.load_roots(host):
        if root.public_key() == key.public_key():
            return certs.pem(root)
    raise damage


def _drop_certificate(host: Host, damage: StateCorrupt) -> None:
    host.files.remove(damage.path.with_name("cert.pem"))


def _cluster(host: Host, _damage: StateCorrupt) -> bytes:
    """Rebuild from the record and the data marker, as FORMED: in that stage etcd never starts over
    an empty directory. A marker without its record stops the start by itself."""
    raw, marker = files.load_record(host), files.load_marker(host)
    if raw is None or marker is None:
        return codec.dumps(Cluster())
    record = savereceived.parse_record(raw)
    if record.formation != marker.formation:
        return codec.dumps(Cluster())
    cluster = savereceived.apply_record(Cluster(), raw, record.replaces)
    return codec.dumps(replace(cluster, stage=Stage.FORMED, attempt=marker.attempt))


def _marker(host: Host, _damage: StateCorrupt) -> bytes | None:
    """Only a formed member knows whose data it has. Without a marker etcd does not start."""
    cluster = files.load_cluster(host)
    return codec.dumps(etcdstate.marker_for(cluster)) if cluster.stage is Stage.FORMED else None


def _disk_age(host: Host, _damage: StateCorrupt) -> bytes:
    """Without a spare copy it is 0, and the disk is taken for one that was put back."""
    return codec.dumps(store.load_hint(host, Lived, host.paths.disk_age_copy) or Lived())


def _reset(host: Host, _damage: StateCorrupt) -> bytes | None:
    """Without a spare copy the reset counts as interrupted before the signer's answer came."""
    try:
        begun = reset.load_begun(host, host.paths.etcd_reset_copy)
    except StateCorrupt as error:
        if error.path != host.paths.etcd_reset_copy:
            raise
        return None
    return None if begun is None else codec.dumps(begun)


ASKED_AGAIN = "it is asked for again"
NEW_KEY = "a new one is made, and its certificate asked for"
SIGNER_ASKS = "this signer signs nothing until the members showed what it had signed"
RESET_AGAIN = (
    "its spare copy is used, if there is one. If a reset was interrupted here and etcd does not"
    " start, run `keel mesh etcd reset` again"
)

REPLACEMENTS: dict[str, tuple[Rebuild | None, str]] = {
    "keel/mesh/genesis": (_from_copy, "its copy was put in its place"),
    "keel/mesh/trust.json": (_from_copy, "its copy was put in its place"),
    "keel/mesh/roster/*": (_catch_up, "the next sync fetches it from the other members"),
    "keel/mesh/invites/*": (None, "that invite's token no longer works: make a new one"),
    "keel/mesh/pending-join/*/*": (None, "the inviter gives the same answer again"),
    "keel/mesh/window.json": (None, "the change to the network that waited is undone"),
    "keel/mesh/network.json": (None, "port, MTU and endpoints are those of the spec"),
    "keel/mesh/clock.json": (None, "the clock is judged by the members and NTP alone for now"),
    "keel/etcd/grants.jsonl": (_whole_lines, SIGNER_ASKS),
    "keel/etcd/formation.json": (_pause_signing, SIGNER_ASKS),
    "keel/etcd/growth.json": (_pause_signing, SIGNER_ASKS),
    "keel/etcd/restored.json": (_restart_catch_up, SIGNER_ASKS),
    "keel/etcd/holder": (_statement, "the roster has it as well"),
    "keel/etcd/signing": (_signing_record, "the roster has it as well"),
    "keel/etcd/trust.pem": (_pin_root, ASKED_AGAIN),
    "keel/etcd/roots/*/root.pem": (_own_root, "the trusted roots have it as well"),
    "keel/etcd/*/*/cert.pem": (None, ASKED_AGAIN),
    "keel/etcd/intermediate/*/key.pem": (_drop_certificate, NEW_KEY),
    "keel/etcd/server/*/key.pem": (_drop_certificate, NEW_KEY),
    "keel/etcd/leaf/*/*.pem": (None, "a new one is issued"),
    "keel/etcd/cluster.json": (_cluster, "it is rebuilt, if cluster record and data marker exist"),
    "keel/etcd/reset.json": (_reset, RESET_AGAIN),
    "keel/etcd/record": (None, "the signer sends it again"),
    "keel/etcd/lived": (_disk_age, "its copy, if it has one, was put in its place"),
    "keel/etcd/queue.json": (None, "the tend asks again; type again any command that was waiting"),
    "keel/etcd/credentials/*/*.pem": (None, NEW_KEY),
    "keel/etcd/credentials/*/note.json": (None, "make that program's credentials again"),
    "keel/etcd/pinned": (None, ASKED_AGAIN),
    "keel/etcd/crl.der": (None, ASKED_AGAIN),
    "keel/etcd/forming.json": (None, "it starts empty"),
    "keel/etcd/failures.json": (None, "it starts empty"),
    "keel/etcd/alerts.json": (None, "it starts empty"),
    "keel/snapshots/*": (None, "the next snapshot writes it again"),
    "keel-etcd/marker.json": (_marker, "it is rebuilt if the cluster was formed"),
}
"""Path pattern below /var/lib, how to rebuild the file (None: drop it), and the text for status."""
