"""Loads and stores this node's state of the mesh, below /var/lib/keel/mesh.

Invariants:
* (S1) `genesis` is written last. So a node is in a mesh with all of its state, or not at all.
* (S2) A key is created only where there is none. So an interrupted command continues with the keys
  that it has created.
* (S3) A record is deleted only after the record that replaces it is written.
* A required file that is missing or does not parse raises StateCorrupt, and is never read as an
  empty default. A roster without a genesis is corrupt, unless a join is in progress.
* (S4) During a rotation of the WireGuard key, the node uses the next key exactly if its stored self
  record names that key (keel.mesh.lifecycle.rekey).
"""

import base64
import functools
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import TypeVar

from keel.formats import codec
from keel.mesh.membership import dsse, key_pairs, members, record_builder, roster, validation
from keel.mesh.membership.members import Member, View
from keel.mesh.membership.records import SelfRecord
from keel.mesh.membership.roster import Merged, Roster
from keel.mesh.membership.trust_store import TrustStore
from keel.mesh.node import data_disk
from keel.mesh.node.pending_change import PendingChange
from keel.mesh.node.snapshot import Identity as Identity, KeyRotation as KeyRotation, Node as Node
from keel.places.paths import Paths
from keel.ports import Host
from keel.results.errors import BadSignature, BadValue, DiskTrouble, Refused, StateCorrupt
from keel.values.record_types import replace
from keel.values.types import MeshId, Secret, SigningKey, parse_wg_key

T = TypeVar("T")

NamedFiles = tuple[tuple[str, bytes], ...]

LOCK_WAIT_SECONDS = 90.0
"""No process holds the lock during a remote call. But a process may run several programs under the
lock, and a slow machine needs seconds for each."""
PASS_SECONDS = 60.0  # An ordinary tend takes far less.
FLOODED_ROSTER_BYTES = 2 << 20  # A roster of 200 members has a fifth of this size.
_RELATIVE = Paths(Path())


def locked(host: Host) -> AbstractContextManager[None]:
    """The lock for all changes to this node's state. Never hold it during a remote call."""
    return host.locks.hold(host.paths.lock, what="the mesh state", wait_seconds=LOCK_WAIT_SECONDS)


@contextmanager
def locked_node(host: Host) -> Iterator[Node]:
    """Take the lock, and yield the current state of the node."""
    with locked(host):
        yield require(host)


def between_passes(host: Host, wait_seconds: float = PASS_SECONDS) -> AbstractContextManager[None]:
    """Lock out the tend, which changes the same files and may start etcd."""
    return host.locks.hold(host.paths.tend_lock, what="the etcd state", wait_seconds=wait_seconds)


def load(host: Host) -> Node | None:
    """Return None if this node is not in a mesh."""
    paths = host.paths
    missing = "the file is missing, but this node is in a mesh"
    genesis = host.files.read(paths.genesis)
    if genesis is None:
        for directory in data_disk.directories(host):
            host.files.require_mounted(directory)  # Otherwise the node would look new.
        if host.files.names(paths.roster) and not host.files.names(paths.pending_joins):
            raise StateCorrupt(paths.genesis, missing)
        return None
    # The end of a rotation overwrites the old key and then deletes this file, so read it first.
    next_key = _load_optional_key(host, paths.next_wireguard_key)
    identity = _load_identity(host, paths.signing_key, paths.wireguard_key)
    rotation = None
    if next_key is not None:
        rotation = KeyRotation(old=identity.wireguard, new=key_pairs.wg_pair(next_key))
    try:
        records, view = _cached_roster(genesis, read_all(host, paths.roster))
    except StateCorrupt as error:
        raise StateCorrupt(paths.root / error.path, error.problem) from error
    pending = load_pending_change(host)
    trust = host.load(TrustStore, paths.trust)
    if trust is None:
        raise StateCorrupt(paths.trust, missing)
    node = Node(
        identity=identity,
        roster=records,
        view=view,
        trust=trust,
        suspended=frozenset((pending.removing.subject,) if pending and pending.removing else ()),
        told_removed=host.files.exists(paths.told_removed),
        key_rotation=rotation,
    )
    return _with_key_in_use(node)


def with_roster(node: Node, records: Roster) -> Node:
    return _with_key_in_use(replace(node, roster=records, view=members.view(records)))


def _with_key_in_use(node: Node) -> Node:
    """Choose between the two keys of a rotation (S4)."""
    rotation = node.key_rotation
    if rotation is None:
        return node
    own = (record for record in node.roster.bodies(SelfRecord) if record.ed25519 == node.key)
    is_published = any(record.wireguard == rotation.new.public for record in own)
    pair = rotation.new if is_published else rotation.old
    return replace(node, identity=replace(node.identity, wireguard=pair))


def require(host: Host) -> Node:
    node = load(host)
    if node is None:
        raise Refused(
            "not-in-mesh",
            "this node is not in a mesh",
            "run `keel mesh join` again, with a new token if the last one was refused. To give up"
            " joining that mesh, run `keel mesh join --discard-pending`"
            if host.files.names(host.paths.pending_joins)
            else "run `keel mesh create` to create a mesh, or `keel mesh join` to join one",
        )
    return node


def own_key(host: Host) -> SigningKey:
    return key_pairs.signing_pair(_load_key(host, host.paths.signing_key)).public


def make_identity(host: Host, signing: Path, wireguard: Path) -> Identity:
    """Create the keys that are missing (S2), and load both keys."""
    for path in (signing, wireguard):
        host.files.make_dir(path.parent)
        if host.files.read(path) is None:
            seed = Secret(host.random.bytes(key_pairs.KEY_BYTES))
            # The WireGuard key is clamped, so that the file has the key that `wg` shows.
            key = key_pairs.wg_pair(seed).private if path == wireguard else seed
            host.files.create(path, base64.b64encode(key.reveal()) + b"\n")
    return _load_identity(host, signing, wireguard)


def save_key(host: Host, path: Path, key: Secret) -> None:
    host.files.write(path, base64.b64encode(key.reveal()) + b"\n")


def adopt_pending_etcd_files(host: Host, mesh: MeshId) -> None:
    """Install etcd's key and root of a pending join. A member that joins again has neither."""
    paths = host.paths
    for source, target in (
        (paths.pending_etcd_key(mesh), paths.intermediate(1) / "key.pem"),
        (paths.pending_etcd_root(mesh), paths.etcd_pinned),
    ):
        raw = host.files.read(source)
        if raw is not None:
            host.files.make_dir(target.parent)
            host.files.write(target, raw)


def save_roster(host: Host, records: Roster) -> None:
    """Make the directory hold exactly these records (S3)."""
    host.files.make_dir(host.paths.roster)
    present = set(host.files.names(host.paths.roster))
    for record, raw in sorted(records.raws.items()):
        if record not in present:
            host.files.write(host.paths.roster / record, raw)
    for name in sorted(present - records.raws.keys()):
        host.files.remove(host.paths.roster / name)


def save_genesis(host: Host, genesis: bytes) -> None:
    """Write the genesis, which makes this node a part of the mesh (S1)."""
    host.files.write(host.paths.genesis, genesis)
    keep_copies(host)


def save_trust(host: Host, trust: TrustStore) -> None:
    host.save(host.paths.trust, trust)
    keep_copies(host)


def keep_copies(host: Host) -> None:
    """Back up the files that no other member could replace.

    The caller holds the lock, and has loaded or written the files under it. So no damaged file is
    copied.
    """
    for path in (host.paths.genesis, host.paths.trust):
        raw = host.files.read(path)
        copy = host.paths.copies / path.name
        if raw is not None and raw != host.files.read(copy):
            host.files.make_dir(copy.parent)
            host.files.write(copy, raw)


def merge_into(host: Host, node: Node, raws: Iterable[bytes]) -> tuple[Node, Merged]:
    """Merge and store records. The caller holds the lock, but may have loaded `node` earlier."""
    on_disk = load(host)
    if on_disk is not None and on_disk.roster is not node.roster:
        node = with_roster(node, on_disk.roster)
    return merge_locked(host, node, raws)


def merge_locked(host: Host, node: Node, raws: Iterable[bytes]) -> tuple[Node, Merged]:
    """Like `merge_into`, for a node that was loaded under the lock."""
    merged = roster.merge(node.roster, raws)
    if merged.roster is node.roster:
        return node, merged
    save_roster(host, merged.roster)
    return with_roster(node, merged.roster), merged


def sign_removal(host: Host, node: Node, subject: SigningKey) -> tuple[Node, tuple[bytes, ...]]:
    """Sign and store a removal. The caller holds the lock.

    Returns the node and the records to send. If the subject is already removed, these are the
    existing records.
    """
    if subject in node.view.removed:
        return node, tuple(node.roster.raws[record] for record in node.view.removed[subject])
    pair, now = node.identity.signing, host.clock.now()
    signed = record_builder.new_removal(node.roster, pair, subject, now=now, nonce=host.nonce())
    raw = dsse.encode(signed)
    return merge_into(host, node, (raw,))[0], (raw,)


def save_optional(host: Host, path: Path, content: object) -> None:
    """Write bytes or a record that keel can do without. A full disk is only logged."""
    try:
        host.files.make_dir(host.paths.run)
        host.files.write(path, content if isinstance(content, bytes) else codec.dumps(content))
    except DiskTrouble as trouble:
        host.console.say(f"Could not save an optional file: {trouble.summary()}")
        host.console.say(f"hint: {trouble.remedy()}")


def load_optional(host: Host, cls: type[T], path: Path) -> T | None:
    """Read a file that keel can do without. A damaged file counts as missing."""
    try:
        return host.load(cls, path)
    except StateCorrupt:
        return None


def save_anyway(host: Host, path: Path, record: object) -> None:
    """Write a file that is needed to report a full disk. If the write fails, write it to /run."""
    spare = host.paths.run / path.name
    try:
        host.files.make_dir(path.parent)
        host.save(path, record)
    except DiskTrouble:
        save_optional(host, spare, record)
    else:
        host.files.remove(spare)


def load_anyway(host: Host, cls: type[T], path: Path) -> T | None:
    raw = host.files.read(host.paths.run / path.name) or host.files.read(path)
    return codec.read_state(cls, path, raw)


def change_is_pending(host: Host) -> bool:
    return host.files.exists(host.paths.pending_change)


def load_pending_change(host: Host) -> PendingChange | None:
    return host.load(PendingChange, host.paths.pending_change)


def _load_identity(host: Host, signing: Path, wireguard: Path) -> Identity:
    return Identity(
        signing=key_pairs.signing_pair(_load_key(host, signing)),
        wireguard=key_pairs.wg_pair(_load_key(host, wireguard)),
    )


def _load_key(host: Host, path: Path) -> Secret:
    key = _load_optional_key(host, path)
    if key is None:
        raise StateCorrupt(path, "the key file is missing")
    return key


def _load_optional_key(host: Host, path: Path) -> Secret | None:
    raw = host.files.read(path, max_bytes=4096)
    if raw is None:
        return None
    try:
        return Secret(base64.b64decode(parse_wg_key(raw.decode("ascii").strip())))
    except ValueError as error:
        raise StateCorrupt(path, "the file does not contain a valid key") from error


def read_all(host: Host, directory: Path) -> NamedFiles:
    """Read a directory without the lock.

    If a listed file has disappeared, its replacement may be missing from the listing (S3). So the
    directory is read again. A file that stays unreadable is returned as empty.
    """
    for _ in range(10):
        files = {name: host.files.read(directory / name) for name in host.files.names(directory)}
        if None not in files.values():
            break
    return tuple((name, raw or b"") for name, raw in files.items())


def _cached_roster(genesis: bytes, files: NamedFiles) -> tuple[Roster, View]:
    """Parse a roster with a cache, because the channel loads the node for every request.

    Only the last flooded roster is cached, because the channel's unit has a memory limit.
    """
    is_flooded = sum(len(raw) for _, raw in files) > FLOODED_ROSTER_BYTES
    parse = _parse_flooded_roster if is_flooded else _parse_usual_roster
    return parse(genesis, files)


def _parse_roster(genesis: bytes, files: NamedFiles) -> tuple[Roster, View]:
    try:
        empty = roster.from_genesis(genesis)
    except (BadValue, BadSignature) as error:
        raise StateCorrupt(_RELATIVE.genesis, error.summary()) from error
    merged = roster.merge(empty, [raw for _, raw in files])
    names = {raw: record for record, raw in merged.roster.raws.items()}
    for name, raw in files:
        if raw in merged.refused:
            raise StateCorrupt(_RELATIVE.roster / name, merged.refused[raw].summary())
        # A release that does not know a record's kind stores the record under a different name.
        if name != names.get(raw) and name not in validation.record_names(raw):
            raise StateCorrupt(_RELATIVE.roster / name, "the record does not match its file name")
    return merged.roster, members.view(merged.roster)


_parse_usual_roster = functools.lru_cache(maxsize=4)(_parse_roster)
_parse_flooded_roster = functools.lru_cache(maxsize=1)(_parse_roster)


def others(node: Node) -> tuple[Member, ...]:
    """Return the current members, except this node and the members that it blocks."""
    excluded = node.blocked | {node.key}
    return tuple(member for member in node.view.members if member.key not in excluded)


def is_denied(node: Node, key: SigningKey) -> bool:
    """Whether the key was removed, or this node blocks it. An open invite changes nothing."""
    return key in node.view.removed or key in node.blocked


def refuse_missing_directory(
    file: Path, remedy: str = "create the directory, or name another file"
) -> None:
    if not file.parent.is_dir():
        problem = f"the directory {file.parent} does not exist"
        raise Refused("directory-missing", problem, remedy)


def refuse_existing(host: Host, path: Path, remedy: str = "choose another file name") -> None:
    if host.files.exists(path):
        raise Refused("file-taken", f"{path} already exists", remedy)
