"""Reads /etc/keel/spec.yaml, and enables or disables etcd in it.

Loading YAML takes longer than the rest of a short pass, so the values are cached as JSON. The spec
names programs that root runs. So the cache is in /etc/keel, where the channel cannot write.
"""

import contextlib
import errno
import hashlib
from pathlib import Path

from msgspec import Struct

from keel.mesh.node import net_settings, store
from keel.ports import Host
from keel.results.errors import DiskTrouble, SpecError, StateCorrupt
from keel.spec import model, parse
from keel.spec.model import (
    MAX_KEEP,
    Backup,
    Installation,
    Monitor,
    Network,
    Overlay,
    Overlays,
    Spec,
    TcpBound,
)
from keel.text.text_input import UnreadableFile, read_file
from keel.values.record_types import replace
from keel.values.types import Mode

MAX_FILE_BYTES = 1 << 20
NO_SUCH_FILE = "no such file"
NEW_SPEC = b"# This node's spec; keel.spec(5) describes it. Check it with `keel spec check`.\n"


class CachedSpec(Struct, frozen=True, kw_only=True):
    hash: str
    values: object = None
    broken: str = ""  # The error of the present spec. Then the values are those of an earlier one.


def load(host: Host) -> Spec:
    """Return the operator's spec, with the network settings that are in force."""
    return net_settings.in_force(host, read_or_recover(host))


def read_or_recover(host: Host) -> Spec:
    """Like `read_strict`, but a member survives a broken spec. Then `unread` has the error."""
    try:
        return read_strict(host)
    except SpecError as error:
        return _from_state(host, error)


def _from_state(host: Host, error: SpecError) -> Spec:
    """Rebuild a member's spec from its state. On any other node, raise the error."""
    node = store.load(host)
    me = node.me if node else None
    settings = net_settings.load(host)
    if me is None or settings is None:
        raise error
    capable = me.capable
    cached = _load_cached(host) or Spec()
    spec = Spec(
        installation=Installation(mode=Mode.CLOUD_ADVANCED if capable else Mode.CLOUD),
        node=model.Node(name=me.name),
        network=Network(
            tcp_bound=TcpBound.OFF,  # The passes leave the host's TCP alone.
            bbr=cached.network.bbr,
            hosts_file=cached.network.hosts_file,
        ),
        overlays=Overlays(etcd=Overlay.ENABLED if capable else Overlay.DISABLED),
        monitor=cached_monitor(host),  # The error must still cause an alert.
        backup=_cached_backup(host),
        etcd=cached.etcd,  # Otherwise etcd's next start loses its options.
        services=cached.services,
        unread=error.summary(),
    )
    return net_settings.with_settings(spec, settings)


def read_strict(host: Host, path: Path | None = None, *, needed: bool = False) -> Spec:
    """Read the operator's spec. A missing file means the defaults, unless it is `needed`."""
    file = path or host.paths.spec
    try:
        raw = _read(host, file) if file == host.paths.spec else _read_named(host, file)
    except DiskTrouble as trouble:
        if trouble.error_number == errno.EACCES and path is None and (seen := _as_sync_saw(host)):
            return seen
        raise
    if raw is None and needed:
        remedy = "create the file, or run `keel spec check FILE` with the path of an existing file"
        raise SpecError("", NO_SUCH_FILE, file=file, remedy=remedy)
    cached = _load_cached(host, raw) if path is None and raw else None
    spec = cached or parse.parse_spec(raw or b"", file=file)
    if path is None:
        refuse_emptied(host, spec)
    return spec


def _as_sync_saw(host: Host) -> Spec | None:
    """Some units cannot read another user's private file. The sync can, and updates the cache."""
    cached = store.load_optional(host, CachedSpec, host.paths.spec_cache)
    if cached is not None and cached.broken:
        raise SpecError("", cached.broken)
    return _spec_in(cached)


def update_cache(host: Host) -> None:
    """Update the cache. If the spec is broken, the cache keeps the last valid spec."""
    before = store.load_optional(host, CachedSpec, host.paths.spec_cache)
    try:
        cached = _to_cache(host, before)
    except SpecError as error:
        cached = replace(before, broken=error.summary()) if before else None
    if cached is None:
        host.files.remove(host.paths.spec_cache)  # The cache may contain a secret.
    elif cached != before:
        store.save_optional(host, host.paths.spec_cache, cached)


def _to_cache(host: Host, before: CachedSpec | None) -> CachedSpec | None:
    raw = _read(host, host.paths.spec)
    if before is not None and raw is not None and _spec_in(before, raw) is not None:
        return replace(before, broken="")
    read_strict(host)
    if raw is None:
        return None
    from keel.spec import yaml_text  # Slow to import.

    return CachedSpec(hash=hashlib.sha256(raw).hexdigest(), values=yaml_text.load(raw))


def make_durable(host: Host) -> None:
    """`sed -i` and Ansible do not sync the spec, so a power cut could leave an empty file."""
    if host.files.exists(host.paths.spec) and not host.dry_run:
        host.files.sync(host.paths.spec)


def cached_monitor(host: Host) -> Monitor:
    return (_load_cached(host) or Spec()).monitor


def _cached_backup(host: Host) -> Backup:
    """Return the last valid backup settings, but keep as many old snapshots as possible.

    The operator may have broken the spec while raising backup.keep.
    """
    return replace((_load_cached(host) or Spec()).backup, keep=MAX_KEEP)


def _load_cached(host: Host, raw: bytes | None = None) -> Spec | None:
    return _spec_in(store.load_optional(host, CachedSpec, host.paths.spec_cache), raw)


def _spec_in(cached: CachedSpec | None, raw: bytes | None = None) -> Spec | None:
    """Return the cached spec if it is valid. If `raw` is given, the cache must match it."""
    with contextlib.suppress(SpecError):
        if cached is not None and (raw is None or cached.hash == hashlib.sha256(raw).hexdigest()):
            return parse.spec_of(cached.values)
    return None


def set_etcd(host: Host, state: Overlay) -> bool:
    """Set overlays.etcd and keep the rest of the text. Return whether anything changed."""
    from keel.spec import edit  # Slow to import.

    before = read_for_edit(host)
    spec = parse.parse_spec(before)
    refuse_emptied(host, spec)
    if spec.overlays.etcd is state:
        return False
    write(host, edit.set_etcd_overlay(before, state))
    return True


def read_for_edit(host: Host) -> bytes:
    """Return the text of the spec, or the beginning of a new spec if there is no file."""
    raw = _read(host, host.paths.spec)
    return NEW_SPEC if raw is None else raw


def write(host: Host, raw: bytes) -> None:
    host.files.make_dir(host.paths.spec.parent, mode=0o755)
    host.files.write(host.paths.spec, raw, mode=0o640)  # A webhook's URL may be a secret.


def refuse_emptied(host: Host, spec: Spec) -> None:
    """Refuse a spec without a mode on a member that can run etcd, or that had services.

    Such a spec was probably emptied or lost, and must end neither etcd nor the services.
    """
    if spec.installation.stated:
        return
    node = store.load(host)
    me = node.me if node else None
    if me is not None and (me.capable or (me.facts.services and not spec.services)):
        fact = "uses the mode cloud_advanced" if me.capable else "has declared services"
        raise SpecError(
            "installation.mode",
            f"the setting is missing, but this member {fact}. Restore the spec, or set the mode"
            " explicitly",
            file=host.paths.spec,
        )


def _read(host: Host, file: Path) -> bytes | None:
    """A directory or an oversized file is an error of the spec, not of keel's state."""
    try:
        return host.files.read(file, max_bytes=MAX_FILE_BYTES)
    except StateCorrupt as error:
        raise SpecError("", error.problem, file=file) from error


def _read_named(host: Host, file: Path) -> bytes | None:
    """Read the FILE of `keel spec check`, which may be a link or a pipe."""
    try:
        with host.console.asking():
            return read_file(file, max_bytes=MAX_FILE_BYTES)
    except UnreadableFile as error:
        if error.error_number == errno.ENOENT:
            return None
        raise SpecError("", error.problem, file=file) from error
