"""A program that copies a snapshot into a directory, and prunes the older copies there.

The program runs in a transient unit, because keel's own sandbox cannot write to a network share.

Invariants:
* Nothing is written below a mount point that is configured but not mounted. The directory is never
  created.
* A copy has mode 0600, and gets its final name only when it is complete and durable.
* A partial file is deleted after a failure. After a crash, the next run deletes the file.
* Older copies are deleted only after the new copy is durable.
"""

import errno
import json
import os
import shutil
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from keel.formats import codec
from keel.mesh.etcd.backup.copy_names import PARTIAL, DirectoryRequest, DirectoryResult
from keel.ports import Processes
from keel.results.errors import Exit
from keel.system import disk
from keel.system.processes import Programs

MAX_REQUEST_BYTES = 1 << 16
PIECE = 1 << 20
OWN_UNITS = "/etc/"  # this excludes the mount units that come with systemd, such as tmp.mount


def run() -> int:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # A timeout then cleans up too.
    raw = sys.stdin.buffer.read(MAX_REQUEST_BYTES)
    request = codec.loads(DirectoryRequest, raw, max_bytes=MAX_REQUEST_BYTES)
    sys.stdout.buffer.write(codec.dumps(store(request, Programs())))
    return Exit.DONE


def store(request: DirectoryRequest, proc: Processes) -> DirectoryResult:
    directory = Path(request.directory)
    source = Path(request.source)
    if mount_point := _missing_mount(directory, proc):
        return DirectoryResult(problem=f"{mount_point} is not mounted")
    try:
        _delete_partial_files(directory, request)
        _write(source, directory / request.name)
        names = os.listdir(directory)
        is_local = directory.stat().st_dev == source.stat().st_dev
    except OSError as error:
        return DirectoryResult(problem=_reason(error))
    notes = []
    if is_local:
        notes.append(f"{directory} is on the same file system as this node's snapshots")
    for name in request.series.surplus(names, request.name, request.keep):
        try:
            (directory / name).unlink(missing_ok=True)
        except OSError as error:
            notes.append(f"cannot delete the old copy {directory / name}: {_reason(error)}")
        else:
            names.remove(name)
    return DirectoryResult(notes=tuple(notes), unencrypted=request.series.unencrypted(names))


def _missing_mount(directory: Path, proc: Processes) -> Path | None:
    """Return a mount point at or above the directory that is configured, in fstab or in a mount
    unit, but is not mounted."""
    with suppress(OSError):
        os.listdir(directory)  # triggers an automount
    spellings = (Path(os.path.normpath(directory)), Path(os.path.realpath(directory)))
    above = sorted({path for each in spellings for path in (each, *each.parents)} - {Path("/")})
    in_fstab = _mount_points(proc, "--fstab")
    mounted = _mount_points(proc, "--kernel")
    # A mount point in fstab may be a link. Mounted paths are not resolved, as a share may hang.
    in_fstab = [Path(os.path.realpath(path)) for path in in_fstab if path not in mounted]
    for path in above:
        if Path(os.path.realpath(path)) in mounted:
            continue
        if Path(os.path.realpath(path)) in in_fstab or _has_mount_unit(path, proc):
            return path
    return None


def _mount_points(proc: Processes, table: str) -> Sequence[Path]:
    argv = ("findmnt", table, "--list", "--json", "--output=TARGET,FSTYPE")
    output = proc.run(argv, check=False).stdout  # an empty table gives status 1 and no output
    entries = json.loads(os.fsdecode(output))["filesystems"] if output.strip() else ()
    return [Path(entry["target"] or "") for entry in entries if entry["fstype"] != "autofs"]


def _has_mount_unit(path: Path, proc: Processes) -> bool:
    argv = ("systemctl", "show", "--value", "--property=FragmentPath", "--", str(path))
    return os.fsdecode(proc.run(argv, check=False).stdout).startswith(OWN_UNITS)


def _delete_partial_files(directory: Path, request: DirectoryRequest) -> None:
    for name in os.listdir(directory):
        file = directory / name
        with suppress(OSError):  # a file that cannot be deleted must not stop the copy
            if request.series.is_partial(name):
                file.unlink()


def _write(source: Path, target: Path) -> None:
    partial = target.with_name(target.name + PARTIAL)
    try:
        with (
            source.open("rb") as original,
            disk.open_descriptor(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as descriptor,
        ):
            with open(descriptor, "wb", closefd=False) as out:
                shutil.copyfileobj(original, out, PIECE)
            os.fsync(descriptor)
        partial.replace(target)
    finally:
        with suppress(OSError):
            partial.unlink()
    try:
        disk.Disk().sync_dir(target.parent)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):  # some shares cannot sync directories
            raise


def _reason(error: OSError) -> str:
    return os.strerror(error.errno or errno.EIO).lower()
