"""Keeps an encrypted copy of the signer's files on every member.

After each change the signer encrypts its root keys and its ledger to the recovery key, and
announces the file in the roster. The other members then fetch the file.

Invariants:
(C1) The tend fetches only the copies that the current signer announced. The highest counter counts.
(C2) A member deletes an older file only when it has the newest one.
(C3) A signer that may be behind, as after its disk was restored, publishes no copy.
"""

from collections.abc import Iterator
from datetime import timedelta

from msgspec import Struct

from keel.formats import codec
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcd.rotation import root_escrow
from keel.mesh.etcd.signer import state as signer_state
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files as etcd_files
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.key_pairs import seal, unseal
from keel.mesh.membership.records import SIGNER_COPY, FileRef, SignerCopy
from keel.mesh.node import catch_up, store, units
from keel.mesh.node.store import Node
from keel.mesh.recovery import files
from keel.mesh.recovery.key import Unlocked
from keel.ports import Host
from keel.results.errors import BadSignature, BadValue, PeerError, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits

FAST_RETRY_FOR = timedelta(minutes=10)  # after that, the signer asks every five minutes


class Opened(Struct, frozen=True, kw_only=True):
    state: signer_state.SignerState
    record: SignerCopy | None = None
    """None if the files are from an export or from a directory."""
    is_newest: bool = True
    keys: Unlocked | None = None  # those that have opened the copy


def maintain(state: State) -> StepResult:
    """The tend's step: publish a copy on the signer, and fetch the newest files elsewhere."""
    host = state.host
    if state.node.view.recovery_key is None:
        return nothing("the mesh has no recovery key")
    if _may_be_restored(state):
        why = "the signer lacks its newest copy, and must first compare its records with theirs"
        return waits(Waiting(what="the recovery copy", waiting_for="the other members", why=why))
    published = publish(state)
    state = State(host) if published else state
    node = state.node
    missing = _missing(state)
    for ref in missing:
        try:
            data = files.obtain(host, node, ref, store.others(node))
            why = "no reachable member has the newest file"
        except PeerError as error:
            data, why = None, error.summary()
        if data is None:
            return waits(Waiting(what="the recovery copy", waiting_for="another member", why=why))
    _prune(state)
    if published:
        awaits_member = root_escrow.uncopied(state) is not None
        return done("encrypted the signer's files to the recovery key", is_open=awaits_member)
    if missing:
        return done("fetched the newest recovery files")
    return _confirm(state) or nothing("this node has the newest recovery files")


def _confirm(state: State) -> StepResult | None:
    """On the signer, ask the members for the copy until one of them has the newest root's key."""
    number, copy = root_escrow.uncopied(state), newest(state)
    if number is None or copy is None or _may_be_behind(state.host):
        return None
    if is_stored_elsewhere(state, number):
        return done(f"another member has stored the encrypted key of root g{number}", is_open=True)
    is_recent = state.host.clock.now() - copy.time < FAST_RETRY_FOR
    return waits(*root_escrow.until_copied(state), is_open=is_recent)


def is_stored_elsewhere(state: State, number: int, seconds: float = files.ASK_SECONDS) -> bool:
    """Ask whether another member has the signer's present files, which contain the root `number`.

    A positive answer is noted on disk.
    """
    host, node, copy = state.host, state.node, newest(state)
    key = node.view.recovery_key
    if key is None or copy is None:
        return False
    if copy.content != signer_state.digest(signer_state.collect(host, node)):
        return False
    if not files.holders(host, node, copy.file, root_escrow.keepers(node), seconds):
        return False
    root_escrow.note_copied(host, number, key)
    return True


def is_due(state: State) -> bool:
    """Whether `maintain` has a copy to publish or a file to fetch."""
    has_key = state.node.view.recovery_key is not None
    return has_key and (_needs_new_copy(state) or bool(_missing(state)))


def _missing(state: State) -> list[FileRef]:
    return [ref for ref in wanted(state) if files.load(state.host, ref) is None]


def wanted(state: State) -> list[FileRef]:
    """The files that every member should have: the encrypted seed, and the signer's newest copy."""
    key, copy = state.node.view.recovery_key, newest(state)
    if key is None:
        return []
    return [key.seed] if copy is None else [key.seed, copy.file]


def newest(state: State) -> SignerCopy | None:
    """The current signer's newest copy for the current recovery key (C1)."""
    signer = signer_of(state)
    return next((copy for copy in _copies(state.node) if copy.ed25519 == signer), None)


def open_all(state: State, keys: Unlocked) -> Iterator[Opened]:
    """Decrypt the copies that this node has or can fetch, the newest first."""
    for record, sealed in _available(state):
        try:
            content = signer_state.parse(unseal(keys.sealing.private, sealed))
        except (BadSignature, BadValue):
            continue
        yield Opened(record=record, state=content, is_newest=record == newest(state), keys=keys)


def open_newest(state: State, keys: Unlocked) -> Opened:
    """Decrypt the newest copy that this node has or can fetch."""
    for opened in open_all(state, keys):
        return opened
    raise Refused(
        "recovery-copy-missing",
        "neither this node nor a reachable member has a copy of the signer's keys",
        "if the signer is online, run `keel mesh etcd tend` there. Otherwise bring another member"
        " online, or use an export of the signer's keys with --from",
    )


def _available(state: State) -> Iterator[tuple[SignerCopy, bytes]]:
    """The signer's copies, newest first. Then those of earlier signers, newest first."""
    host, node, signer = state.host, state.node, signer_of(state)
    copies = _copies(node)
    earlier = [copy for copy in copies if copy.ed25519 != signer]
    earlier.sort(key=lambda copy: copy.time, reverse=True)  # Each signer has its own counter.
    for copy in (*(copy for copy in copies if copy.ed25519 == signer), *earlier):
        if (sealed := files.obtain(host, node, copy.file, store.others(node))) is not None:
            yield copy, sealed


def _copies(node: Node) -> list[SignerCopy]:
    """Every announced copy for the current recovery key, the highest counter first."""
    key = node.view.recovery_key
    copies = [copy for copy in node.roster.bodies(SignerCopy) if key and copy.key == key.key]
    return sorted(copies, key=lambda copy: (copy.counter, copy.file.digest), reverse=True)


def publish(state: State) -> bool:
    """On the signer, encrypt and announce the files if they differ from the newest copy."""
    host = state.host
    if not _needs_new_copy(state):
        return False
    with state.locked() as current:
        node, key, root = current.node, current.node.view.recovery_key, current.authority
        if key is None or root is None:
            return False
        content = signer_state.collect(host, node)
        own = [copy for copy in node.roster.bodies(SignerCopy) if copy.ed25519 == node.key]
        record = SignerCopy(
            mesh=node.mesh,
            ed25519=node.key,
            key=key.key,
            counter=1 + max((copy.counter for copy in own), default=0),
            file=files.save(host, seal(key.sealing, codec.dumps(content))),
            content=signer_state.digest(content),
            root=certs.fingerprint(root.certificate),
            time=host.clock.now(),
        )
        store.merge_locked(host, node, (node.seal(SIGNER_COPY, record),))
    units.trigger_sync(host)
    return True


def _needs_new_copy(state: State) -> bool:
    if state.authority is None or _may_be_behind(state.host):
        return False
    return _has_changed(state, signer_state.collect(state.host, state.node))


def _may_be_behind(host: Host) -> bool:
    """Whether this signer's files may be out of date, as after its disk was restored."""
    return catch_up.is_behind(host) or etcd_files.load_restored(host) is not None


def _may_be_restored(state: State) -> bool:
    """A signer stores each copy before it announces the copy. So a missing file is a sign of a
    restored disk, until the signer has compared itself with the members after its boot (C3).

    The signer must not fetch the file either, because that would remove the sign.
    """
    host, copy = state.host, newest(state)
    if state.authority is None or copy is None or host.files.exists(host.paths.signer_compared):
        return False
    return files.load(host, copy.file) is None and bool(capable_others(state.node))


def _has_changed(state: State, content: signer_state.SignerState) -> bool:
    """A lost file counts as a change: the other members may not have fetched it."""
    copy, root = newest(state), state.authority
    if copy is None or root is None or files.load(state.host, copy.file) is None:
        return True
    return (copy.content, copy.root) != (
        signer_state.digest(content),
        certs.fingerprint(root.certificate),
    )


def _prune(state: State) -> None:
    """Delete superseded files (C2)."""
    host = state.host
    if len(host.files.names(host.paths.recovery)) <= len(wanted(state)):
        return
    with state.locked() as current:
        refs = wanted(current)
        awaits_copy = signer_of(current) is not None and newest(current) is None
        if not awaits_copy and all(files.load(host, ref) is not None for ref in refs):
            files.keep_only(host, refs)
