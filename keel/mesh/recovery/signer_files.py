"""Opens the signer's files from what an operator names with --from or --bundle.

That is the mesh's recovery key, an export, or a copy of the signer's /var/lib/keel/etcd. The
content decides which of them it is. A file is read only once, because it may be a pipe.
"""

import errno
import os
from collections.abc import Callable
from pathlib import Path

from keel.mesh.etcd.backup import encryption
from keel.mesh.etcd.signer import export, state as signer_state, succession
from keel.mesh.etcdstate.remedies import SIGNER_SOURCES
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.mesh.recovery import key as recovery_key, takeover
from keel.mesh.recovery.signer_escrow import Opened
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.text.text_input import UnreadableFile, read_file
from keel.values.types import Secret


def open_from(host: Host, source: Path, ask: Callable[[], Secret]) -> Opened:
    """`ask` prompts for an export's passphrase. Only an export opens outside the mesh."""
    if os.path.isdir(source):
        return Opened(state=signer_state.collect(host, store.require(host), source))
    content = _read(host, source)
    if export.is_export(content.reveal()):
        return Opened(state=export.decrypt(source, content.reveal(), ask))
    if (key := encryption.as_key_text(content)) is None:
        raise _unusable(f"{source} is neither a recovery key nor an export of the signer's keys")
    if not host.machine.is_root() or (node := store.load(host)) is None:
        raise Refused(
            rule_names.SIGNER_STATE,
            f"{source} is not an export, and a recovery key works only for root on a member",
            "run this command as root on a member of the mesh",
        )
    keys = recovery_key.unlock(host, node, source, key)
    if opened := takeover.find_copy(succession.up_to_date(State(host, node)), keys):
        return opened
    raise Refused(
        rule_names.SIGNER_STATE,
        "no reachable member has a copy of the root's key",
        "bring another member online, and run this command again. You can also name an export of"
        " the signer's keys, or a backup of the signer's /var/lib/keel/etcd",
    )


def _read(host: Host, file: Path) -> Secret:
    try:
        with host.console.asking():
            return Secret(read_file(file, max_bytes=signer_state.MAX_BYTES))
    except UnreadableFile as error:
        is_missing = error.error_number == errno.ENOENT
        why = f"{file} does not exist" if is_missing else f"{file}: {error.problem}"
        raise _unusable(why) from error


def _unusable(why: str) -> Refused:
    return Refused(rule_names.SIGNER_STATE, why, f"name {SIGNER_SOURCES}")
