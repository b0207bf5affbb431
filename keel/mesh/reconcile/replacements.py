"""What stands in the place of a state file that cannot be read.

Rules:
(D1) This node's own keys and the root's cannot be had again: there it stops, for a person.
(D2) What another member has is asked for again, and what follows from other state is made anew.
     What nobody else has is left out only where nobody is let in, believed or started by its loss.
(D3) What guards a loss is on disk before the file goes.
(D4) A damaged file is set aside whole, and status tells of it until the operator took it away.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path

from keel import codec
from keel.errors import Refused, StateCorrupt
from keel.mesh import etcdstate
from keel.mesh.channel import catchup
from keel.mesh.etcdca import signerrecord, stalesigner
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdmsg.verifygrants import check_signer
from keel.mesh.etcdpki import certs, ledger
from keel.mesh.etcdstate import Cluster, Lived, Restored, Stage, files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse
from keel.mesh.node import setaside, store
from keel.ports import Host
from keel.types import Secret

Instead = Callable[[Host, StateCorrupt], bytes | None]
"""The bytes to go on with, None for no file; raises the error where there is no way on."""


def mend(host: Host, found: StateCorrupt) -> None:
    """Put something in the place of this file; StateCorrupt where there is no way on."""
    with store.locked(host, "the mesh"):
        _replace(host, found, set())


def _replace(host: Host, found: StateCorrupt, tried: set[Path]) -> None:
    known = [(how, said) for pattern, how, said in DECISIONS if found.path.match(pattern)]
    if found.path in tried or not known:
        raise found
    tried.add(found.path)
    how, words = known[0]
    while True:
        try:
            instead = how(host, found) if how else None
            break
        except StateCorrupt as other:  # what it follows from is damaged as well
            _replace(host, other, tried)
    became = f"{found.problem}; {words}"
    setaside.set_aside(host, found.path, became=became, instead=instead)
    host.console.say(f"{found.path} was set aside: {became}")


def _copy(host: Host, found: StateCorrupt) -> bytes:
    raw = host.files.read(host.paths.copies / found.path.name)
    if not raw or raw == setaside.readable(host, found.path):
        raise found
    return raw


def _ask_first(host: Host, _found: StateCorrupt) -> None:
    """It may have been somebody's removal: until a member was heard this node obeys nobody."""
    catchup.mark(host)


def _signer_asks(host: Host, _found: StateCorrupt) -> None:
    stalesigner.ask_first(host)


def _whole_lines(host: Host, found: StateCorrupt) -> bytes:
    _signer_asks(host, found)
    return ledger.whole_lines(setaside.readable(host, found.path) or b"")


def _new_note(host: Host, _found: StateCorrupt) -> bytes:
    return codec.dumps(Restored(since=host.clock.now()))


def _statement(host: Host, _found: StateCorrupt) -> bytes | None:
    """The roster's newest that a root signed which is trusted here."""
    node, roots = store.require(host), files.load_roots(host)
    signed = []
    for raw in node.roster.raws.values():
        try:
            signed.append((check_signer(raw, roots).epoch, raw))
        except Refused:
            continue
    return max(signed, default=(0, None))[1]


def _signing(host: Host, found: StateCorrupt) -> bytes:
    """The roster's. One that never travelled bound nobody but this signer, which must not guess."""
    raw = signerrecord.newest_told(host, store.require(host))
    if raw is None:
        raise found
    return raw


def _root_anew(host: Host, _found: StateCorrupt) -> None:
    """Only the root that the obeyed statement names is taken from whoever grants; without one, the
    token's."""
    with contextlib.suppress(StateCorrupt):
        root = signer.obeyed_root(State(host))
        if root is not None:
            host.files.write(host.paths.etcd_pinned, root.encode())


def _own_root(host: Host, found: StateCorrupt) -> bytes:
    key = certs.load_key(Secret(host.files.read(found.path.with_name("root.key")) or b""))
    for root in files.load_roots(host):
        if root.public_key() == key.public_key():
            return certs.pem(root)
    raise found


def _key_anew(host: Host, found: StateCorrupt) -> None:
    """Without its key the certificate is worth nothing."""
    host.files.remove(found.path.with_name("cert.pem"))


def _cluster(host: Host, _found: StateCorrupt) -> bytes:
    """What record and marker say. As a formed one: that starts over no empty directory, and begins
    no cluster. The marker of no record stops etcd's start by itself."""
    raw, marker = files.load_record(host), files.read_marker(host)
    if raw is None or marker is None:
        return codec.dumps(Cluster())
    record = savereceived.parse_record(raw)
    if record.formation != marker.formation:
        return codec.dumps(Cluster())
    return codec.dumps(
        Cluster(
            stage=Stage.FORMED,
            formation=record.formation,
            nonce=record.nonce,
            attempt=marker.attempt,
            record=dsse.record_hash(dsse.decode(raw, max_bytes=len(raw))),
            epoch=record.epoch,
            cluster_id=record.cluster_id,
            replaced=record.replaces,
        )
    )


def _marker(host: Host, _found: StateCorrupt) -> bytes | None:
    """A formed member's data is that of its marker. Of any other it is not known, and etcd is not
    started over it."""
    cluster = files.load_cluster(host)
    if cluster.stage is not Stage.FORMED:
        return None
    return codec.dumps(etcdstate.marker_for(cluster))


def _lived(host: Host, _found: StateCorrupt) -> bytes:
    """What this node told the others last."""
    node = store.require(host)
    me = node.view.by_key(node.key)
    return codec.dumps(Lived(counter=me.lived if me else 0))


ASKED_AGAIN = "it is asked for again"
KEY_ANEW = "a new one is made, and its certificate asked for"
SIGNER_ASKS = "this signer signs nothing until the members showed what it had signed"

DECISIONS: tuple[tuple[str, Instead | None, str], ...] = (
    ("keel/mesh/genesis", _copy, "its copy was put in its place"),
    ("keel/mesh/trust.json", _copy, "its copy was put in its place"),
    (
        "keel/mesh/roster/*",
        _ask_first,
        "the other members have that record, and send it with the next sync",
    ),
    (
        "keel/mesh/invites/*",
        None,
        "the token of that invite lets nobody in any more: make a new one",
    ),
    ("keel/mesh/pending-join/*/*", None, "the inviter gives the same answer again"),
    ("keel/mesh/window.json", None, "the change to the network that waited is undone"),
    ("keel/mesh/network.json", None, "port, MTU and endpoints are those of the spec"),
    (
        "keel/mesh/clock.json",
        None,
        "the clock is judged by the members and NTP alone until they agreed with it once",
    ),
    ("keel/etcd/grants.jsonl", _whole_lines, SIGNER_ASKS),
    ("keel/etcd/formation.json", _signer_asks, SIGNER_ASKS),
    ("keel/etcd/growth.json", _signer_asks, SIGNER_ASKS),
    ("keel/etcd/restored.json", _new_note, SIGNER_ASKS),
    ("keel/etcd/holder", _statement, "the roster has it as well"),
    ("keel/etcd/signing", _signing, "the roster has it as well"),
    ("keel/etcd/trust.pem", _root_anew, ASKED_AGAIN),
    ("keel/etcd/roots/*/root.pem", _own_root, "the trusted roots have it as well"),
    ("keel/etcd/*/*/cert.pem", None, ASKED_AGAIN),
    ("keel/etcd/intermediate/*/key.pem", _key_anew, KEY_ANEW),
    ("keel/etcd/server/*/key.pem", _key_anew, KEY_ANEW),
    ("keel/etcd/leaf/*/*.pem", None, "a new one is issued"),
    (
        "keel/etcd/cluster.json",
        _cluster,
        "it is made anew where the cluster's record and the marker of etcd's data are there",
    ),
    ("keel/etcd/record", None, "the signer sends it again"),
    ("keel/etcd/lived", _lived, "this node's own record has it as well"),
    (
        "keel/etcd/queue.json",
        None,
        "what waited is asked for again; type again what you were told that it waits",
    ),
    ("keel/etcd/pinned", None, ASKED_AGAIN),
    ("keel/etcd/crl.der", None, ASKED_AGAIN),
    ("keel/etcd/forming.json", None, "it is begun anew"),
    ("keel/etcd/failures.json", None, "it is begun anew"),
    ("keel/etcd/alerts.json", None, "it is begun anew"),
    ("keel/snapshots/*", None, "the next snapshot writes it anew"),
    ("keel-etcd/marker.json", _marker, "it is made anew where the cluster was formed"),
)
"""For the files of a pattern below /var/lib: what stands in the place of one (None: nothing), and
what became of it in words. Any other is for a person (D1)."""
