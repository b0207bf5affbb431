"""Replaces a damaged state file. The status warns until the operator deletes the damaged copy.

Invariants:
* A damaged file is moved aside with a note, not deleted.
* Data that another member has is fetched again, and data that follows from other state is rebuilt.
  Other data is dropped only if its loss admits no member, trusts no key and starts no etcd.
* Where the loss needs a guard, such as a pause in signing, the guard is on disk before the damaged
  file is moved.
* This node's signing key, its WireGuard key and the root's key are never replaced.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path

from keel.formats import codec
from keel.mesh import etcdstate
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcd.cluster import reset
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdmsg import save_received, verify_grants
from keel.mesh.etcdpki import certs, ledger
from keel.mesh.etcdstate import Cluster, Lived, Restored, Stage, files, lost_records, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.node import catch_up, set_aside, store
from keel.ports import Host
from keel.results.errors import Refused, StateCorrupt
from keel.values.record_types import replace
from keel.values.types import Secret

Rebuild = Callable[[Host, StateCorrupt], bytes | None]
"""Returns the file's new content, or None to remove the file. Raises the error if it cannot."""


def replace_file(host: Host, damage: StateCorrupt, tried: set[Path]) -> None:
    """Replace a file. The caller holds the lock. `tried` has the files that depend on this one."""
    rules = [rule for pattern, rule in REPLACEMENTS.items() if damage.path.match(pattern)]
    if damage.path in tried or not rules:
        raise damage
    tried.add(damage.path)
    rebuild, text = rules[0]
    while True:
        try:
            content = rebuild(host, damage) if rebuild else None
            break
        except StateCorrupt as other:  # The source for the rebuild is damaged too.
            replace_file(host, other, tried)
    became = f"{damage.problem}. {text}"
    set_aside.set_aside(host, damage.path, became=became, instead=content)
    host.console.say(f"Moved the damaged file {damage.path} aside: {became}.")


def _from_copy(host: Host, damage: StateCorrupt) -> bytes:
    raw = host.files.read(host.paths.copies / damage.path.name)
    if not raw or raw == set_aside.readable(host, damage.path):
        raise damage
    return raw


def _catch_up(host: Host, _damage: StateCorrupt) -> None:
    """The lost record may be a removal. So refuse requests until rosters were exchanged."""
    catch_up.mark_behind(host)


def _pause_signing(host: Host, _damage: StateCorrupt) -> None:
    stale_signer.suspend_signing(host)


def _whole_lines(host: Host, damage: StateCorrupt) -> bytes:
    _pause_signing(host, damage)
    lost_records.note(host)
    return ledger.readable_lines(set_aside.readable(host, damage.path) or b"")


def _restart_catch_up(host: Host, _damage: StateCorrupt) -> bytes:
    return codec.dumps(Restored(since=host.clock.now()))


def _statement(host: Host, _damage: StateCorrupt) -> bytes | None:
    """Return the roster's newest signer statement that a trusted root has signed."""
    node = store.require(host)
    roots = files.load_roots(host)
    signed = []
    for raw in node.roster.raws.values():
        with contextlib.suppress(Refused):
            signed.append((verify_grants.check_signer(raw, roots).epoch, raw))
    return max(signed, default=(0, None))[1]


def _signing_record(host: Host, damage: StateCorrupt) -> bytes:
    """Return the roster's copy. If the roster has none, the signer must not guess the record."""
    raw = signer_record.newest_published(host, store.require(host))
    if raw is None:
        raise damage
    return raw


def _pin_root(host: Host, _damage: StateCorrupt) -> None:
    """Pin the statement's root for the next grant. Without a statement, the token's pin stays."""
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
    """Rebuild cluster.json from the cluster record and the data marker.

    The stage is FORMED, because in that stage etcd never starts with an empty directory. If the
    marker has no matching record, the start guard refuses the start anyway.
    """
    raw = files.load_record(host)
    marker = files.load_marker(host)
    if raw is None or marker is None:
        return codec.dumps(Cluster())
    record = save_received.parse_record(raw)
    if record.formation != marker.formation:
        return codec.dumps(Cluster())
    cluster = save_received.apply_record(Cluster(), raw, record.replaces)
    return codec.dumps(replace(cluster, stage=Stage.FORMED, attempt=marker.attempt))


def _marker(host: Host, _damage: StateCorrupt) -> bytes | None:
    """Only a member of a formed cluster knows whose data it has. etcd needs a marker to start."""
    cluster = files.load_cluster(host)
    return codec.dumps(etcdstate.marker_for(cluster)) if cluster.stage is Stage.FORMED else None


def _disk_counter(host: Host, _damage: StateCorrupt) -> bytes:
    """Without a spare copy the count is 0, so the disk counts as restored from a backup."""
    return codec.dumps(store.load_optional(host, Lived, host.paths.disk_counter_copy) or Lived())


def _reset(host: Host, _damage: StateCorrupt) -> bytes | None:
    """Without a spare copy, the reset counts as interrupted before the signer's answer."""
    try:
        begun = reset.load_begun(host, host.paths.etcd_reset_copy)
    except StateCorrupt as error:
        if error.path != host.paths.etcd_reset_copy:
            raise
        return None
    return None if begun is None else codec.dumps(begun)


FETCHED = "keel fetches the content again"
FROM_COPY = "keel restored the file from its spare copy"
FROM_ROSTER = "keel restores the file from the mesh's records"
EMPTIED = "keel starts again with an empty file"
NEW_KEY = "keel creates a new key and requests a certificate for it"
SIGNING_PAUSED = "Signing is paused until the other members have reported what this node signed"
RESET_AGAIN = (
    "keel uses the spare copy, if there is one. If a reset was interrupted on this node and etcd"
    " does not start, run `keel mesh etcd reset` again"
)

REPLACEMENTS: dict[str, tuple[Rebuild | None, str]] = {
    "keel/mesh/genesis": (_from_copy, FROM_COPY),
    "keel/mesh/trust.json": (_from_copy, FROM_COPY),
    "keel/mesh/roster/*": (_catch_up, "The next sync fetches the record from the other members"),
    "keel/mesh/invites/*": (None, "The invite's token is invalid, so create a new invite"),
    "keel/mesh/pending-join/*/*": (None, "The inviter sends the same answer again"),
    "keel/mesh/window.json": (None, "The pending network change is undone"),
    "keel/mesh/network.json": (None, "keel uses the port, the MTU and the endpoints of the spec"),
    "keel/mesh/clock.json": (None, "keel checks the clock only against the members and NTP"),
    "keel/etcd/grants.jsonl": (_whole_lines, SIGNING_PAUSED),
    "keel/etcd/formation.json": (_pause_signing, SIGNING_PAUSED),
    "keel/etcd/growth.json": (_pause_signing, SIGNING_PAUSED),
    "keel/etcd/restored.json": (_restart_catch_up, SIGNING_PAUSED),
    "keel/etcd/holder": (_statement, FROM_ROSTER),
    "keel/etcd/signing": (_signing_record, FROM_ROSTER),
    "keel/etcd/trust.pem": (_pin_root, FETCHED),
    "keel/etcd/roots/*/root.pem": (_own_root, "keel restored the file from the trusted roots"),
    "keel/etcd/*/*/cert.pem": (None, "keel requests the certificate again"),
    "keel/etcd/intermediate/*/key.pem": (_drop_certificate, NEW_KEY),
    "keel/etcd/server/*/key.pem": (_drop_certificate, NEW_KEY),
    "keel/etcd/leaf/*/*.pem": (None, "keel issues a new certificate"),
    "keel/etcd/cluster.json": (
        _cluster,
        "keel rebuilds the file if the signer's list of etcd members and the data marker exist",
    ),
    "keel/etcd/reset.json": (_reset, RESET_AGAIN),
    "keel/etcd/record": (None, "The signer sends the list of etcd members again"),
    "keel/etcd/lived": (_disk_counter, "keel uses the spare copy, if there is one"),
    "keel/etcd/queue.json": (
        None,
        "The etcd timer repeats its requests. If a command was waiting, run that command again",
    ),
    "keel/etcd/credentials/*/*.pem": (None, NEW_KEY),
    "keel/etcd/credentials/*/note.json": (None, "Create the credentials of that program again"),
    "keel/etcd/pinned": (None, FETCHED),
    "keel/etcd/crl.der": (None, FETCHED),
    "keel/etcd/forming.json": (None, EMPTIED),
    "keel/etcd/failures.json": (None, EMPTIED),
    "keel/etcd/alerts.json": (None, EMPTIED),
    "keel/snapshots/*": (None, "The next snapshot writes the file again"),
    "keel-etcd/marker.json": (_marker, "keel rebuilds the marker if the cluster was formed"),
}
"""For each path pattern below /var/lib: the function that rebuilds the file, or None to remove the
file, and the sentence that the status shows."""
