"""The checks and the plan for the recovery key that `keel mesh create` makes with the mesh.

Invariants:
* (F1) A key file or a recipient that cannot be used is refused before the mesh is created.
* `create` never replaces a recovery key. It only makes the key of a mesh that has none, so running
  it again completes a `create` that was interrupted between the mesh and the key.
* (F2) Without an option, `create` makes a key only for a mesh that has never had a second member.
  Operators also run `create` to install keel's units again, and would then overlook the new file.
"""

from pathlib import Path

from keel.mesh.etcd.backup import encryption
from keel.mesh.membership.records import Admission, RecoveryKey
from keel.mesh.node import removed, store
from keel.mesh.recovery import key as recovery_key
from keel.ports import Host
from keel.results.errors import DiskTrouble, Refused
from keel.results.outcome import Plan, Planned
from keel.values.record_types import replace
from keel.values.types import Secret

_OTHER_FILE = "run `keel mesh create --recovery-key FILE` with the name of a new file"


def default_file(host: Host) -> Path | None:
    """Return the key's file for a `create` without an option, or None if it has no key to make or
    to hand out (F2)."""
    file, node = host.paths.first_recovery_key, store.load(host)
    if node is None:
        return file
    if any(node.roster.bodies(Admission)):
        return None
    current = node.view.recovery_key
    return file if current is None or _recipient_in(host, file) == current.recipient else None


def plan(host: Host, file: Path | None, recipient: str | None) -> Plan:
    """Return the steps for a new key in `file`, or for the given `recipient`, and change nothing.

    The plan is empty if the mesh already has its key.
    """
    node = store.load(host)
    if node is None:
        return _for_new_mesh(host, file, recipient)
    removed.refuse_removed(host, node)
    if node.view.recovery_key is not None:
        _refuse_other_key(host, node.view.recovery_key, file, recipient)
        return Plan()
    if file is not None and not recovery_key.has_header(host, node, file):
        _refuse_unusable(host, file)
    steps = Plan()
    try:
        dry_run = replace(host, dry_run=True)
        recovery_key.create(dry_run, file, recipient, replace=False, old_key=None)
    except Planned as stop:
        steps = stop.plan
    return steps


def _for_new_mesh(host: Host, file: Path | None, recipient: str | None) -> Plan:
    # The results of age's programs are discarded. The calls only show that the programs work (F1).
    if file is not None:
        _refuse_unusable(host, file)
        encryption.new_age_identity(host)
    if recipient is not None:
        encryption.encrypt_secret(host, Secret(b"test"), recipient)
    which = "the given key" if file is None else f"the key in {file}"
    return Plan.of(
        (file is not None, "write", str(file), f"write a new private key to {file}"),
        (True, "sign-recovery-key", "this node", f"make {which} the recovery key of the mesh"),
    )


def _refuse_unusable(host: Host, file: Path) -> None:
    elsewhere = f"{_OTHER_FILE} in another directory"
    store.refuse_missing_directory(file, f"create the directory, or {elsewhere}")
    remedy = (
        f"{_OTHER_FILE}. To use a key that you already have, give its public key with"
        " --recovery-recipient instead"
    )
    store.refuse_existing(host, file, remedy)
    try:
        host.files.require_writable(file)
    except DiskTrouble as error:
        raise Refused(
            "directory-unwritable",
            f"cannot write {error.summary()}",
            f"{elsewhere}, or {error.remedy()}",
        ) from error


def _recipient_in(host: Host, file: Path) -> str | None:
    return encryption.age_public_key(host, file) if file.is_file() else None


def _refuse_other_key(
    host: Host, current: RecoveryKey, file: Path | None, recipient: str | None
) -> None:
    """A missing file is accepted, because the operator is told to delete the file after copying."""
    if file is not None:
        if not host.files.exists(file):
            return
        recipient = _recipient_in(host, file)
    if recipient != current.recipient:
        raise Refused(
            "recovery-key-exists",
            "this node is already in a mesh, and that mesh has another recovery key",
            "test your key with `keel mesh recovery-key --check FILE`. If that key is lost, run"
            " `keel mesh recovery-key FILE --replace` with the name of a new file",
        )
