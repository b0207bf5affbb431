"""`keel mesh etcd signer export` and `replace`: backs up the signer, and replaces a lost one.

With an export or the old disk, the same root goes on signing. Without either, a new root replaces
it as in a rotation (keel.mesh.etcd.rotation), but with no rollback.
"""

import errno
import hashlib
import os
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct, structs

from keel import codec
from keel.errors import BadSignature, BadValue, Refused
from keel.mesh.channel import broadcast
from keel.mesh.etcd.ca import health_probe, signing, stale_signer
from keel.mesh.etcd.signer import passphrase, record as signer_record, state as signer_state
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import Restored, files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.key_pairs import SALT_BYTES, WgPair, passphrase_pair, seal, unseal
from keel.mesh.node import removed, store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.text_input import UnreadableFile, read_file
from keel.types import Fingerprint, MeshId, Secret, parse_hex

MAGIC = b"keel signer 1 "  # followed by the mesh's ID, a newline and the ciphertext
EXPORTED_WITHIN = timedelta(days=7)


class Exported(Struct, frozen=True, kw_only=True):
    """exported.json."""

    time: datetime
    root: Fingerprint


class Encrypted(Struct, frozen=True, kw_only=True):
    """An export that was read, and is not decrypted yet."""

    file: Path
    mesh: MeshId
    sealed: bytes


def export(host: Host, node: Node, file: Path, ask: Callable[[], Secret]) -> None:
    """Write the signer's files, encrypted, to a new file. `ask` prompts for the passphrase."""
    authority = signing.require_authority(host)
    store.refuse_existing(host, file)
    if not os.path.isdir(file.parent):
        problem = f"there is no directory {file.parent}"
        raise Refused("directory-missing", problem, "create the directory, or name another file")
    host.begin((True, "write", str(file), "the root's key and the ledger, encrypted"))
    words = passphrase.for_new_export(ask())
    with store.locked(host):
        state = signer_state.collect(host, node)
    sealed = seal(_derive_key(node.mesh, words).public, codec.dumps(state))
    # again, after the prompt; `files.create` needs hard links, which FAT lacks
    store.refuse_existing(host, file)
    host.files.write(file, MAGIC + node.mesh.encode() + b"\n" + sealed)
    exported = Exported(time=host.clock.now(), root=certs.fingerprint(authority.certificate))
    host.save(host.paths.signer_exported, exported)


def last_export(host: Host) -> Exported | None:
    """The last export, if it is of the root that signs now."""
    last = store.load_hint(host, Exported, host.paths.signer_exported)
    root = State(host).authority if last else None
    return last if last and root and last.root == certs.fingerprint(root.certificate) else None


def is_overdue(state: State) -> bool:
    """Whether this node is the signer and an export is overdue."""
    root = state.authority
    if root is None or last_export(state.host) is not None:
        return False
    return state.host.clock.now() - root.certificate.not_valid_before_utc > EXPORTED_WITHIN


def replace(host: Host, node: Node, source: Path, ask: Callable[[], Secret] | None) -> str:
    """Become the signer, from an export or (without `ask`) from a copy of the old signer's
    /var/lib/keel/etcd. Returns the old signer's name."""
    gone = _require_signer_gone(host, node)
    signer_record.next_epoch(host, node)  # refuses if no epoch is left
    encrypted = read_export(source) if ask else None  # a wrong file is refused before the prompt
    instead = f"with the same root, instead of {gone}; nothing restarts"
    host.begin((True, "sign", "this node", instead))
    if ask and encrypted:
        state = decrypt(encrypted, ask())
        _require_signer_gone(host, store.require(host))  # the prompt may have stood for hours
    else:
        state = signer_state.collect(host, node, source)
    with State(host).locked() as current:
        raw = signer_record.draft_takeover(host, current.node, state)
        now, previous = host.clock.now(), signer.verified_signer(current) or state.signer
        restored = Restored(since=now, heard=(previous,))  # the old signer is not waited for
        host.save(host.paths.signer_restored, restored)
        host.save(host.paths.signer_state, structs.replace(state, time=now))
        host.files.write(host.paths.signing, raw)
    _announce(host)
    return gone


def _announce(host: Host) -> None:
    signer_record.follow(host)
    units.kick_tend(host)  # to ask the members what was signed meanwhile
    node, raw = store.require(host), files.load_signing_envelope(host) or b""
    broadcast.push_records(host, node, store.others(node), (raw,))


def _require_signer_gone(host: Host, node: Node) -> str:
    """Refuse unless another member is the signer and does not answer. Returns its name."""
    state = State(host, node)
    key = signer.verified_signer(state)
    if key is None or not state.roots:
        raise Refused(
            "no-certificate",
            "this node is no member of the etcd cluster, and knows no signer",
            "run it on a member: `keel mesh etcd status` names them",
        )
    if key == node.key:
        raise Refused("signer-here", "this node signs already", "nothing is to be done")
    member, name = node.view.by_key(key), node.name_of(key)
    if member is not None:
        host.console.waiting(f"asking {name} whether it still signs")
        answers = broadcast.ping(host, node, (member,))
        if broadcast.answered(answers):
            raise Refused(
                "signer-answers",
                f"{name} is the signer, and it answers",
                "`keel mesh etcd signer move` there, with the name of this node",
            )
    return name


def begin_new_root(host: Host, node: Node) -> None:
    """Become the signer with a new root, because the old root's key is lost."""
    gone = _require_signer_gone(host, node)
    root = f"g{_next_generation(host, node)}"
    _refuse_unwanted(host, node, gone)
    loads = "each loads both roots; one at a time, the leader last"
    host.begin(
        (True, "make-root", root, "it is trusted beside the old one, whose key is lost"),
        (True, "restart", "every etcd", loads),
        (True, "sign", "this node", "every certificate again, without restarts"),
        (True, "wait", "the operator", "`keel mesh etcd rotate-ca drop-old` ends the old root"),
    )
    with State(host).locked() as current:
        node = current.node
        old = signer.signing_root(current) or current.roots[0]
        number = _next_generation(host, node)
        stale_signer.suspend_signing(host)  # until every running etcd has loaded the new root
        new = signing.make_generation(host, node, number, certs.algorithm_of(old))
        signer_record.decide(host, node, signs=number, roots=(new.certificate, old))
    _announce(host)


def _next_generation(host: Host, node: Node) -> int:
    """Return the next epoch, which is above the number of every earlier root."""
    return signer_record.next_epoch(host, node, limit=certs.MAX_GENERATION)


def _refuse_unwanted(host: Host, node: Node, name: str) -> None:
    """Refuse until every capable member would follow a new root: the old signer, `name`, must be
    removed, and this node must be a trust root of each."""
    removed.refuse_removed(host, node)
    state = State(host, node)
    gone = signer.verified_signer(state)
    others = [member for member in health_probe.capable_others(node) if member.key != gone]
    answers = health_probe.probe(state, others)
    epoch = signer.signer_epoch(State(host))
    if newer := [member.display for member in answers if answers[member].holder_epoch > epoch]:
        raise Refused(
            "signer-newer",
            f"{newer[0]} has heard of a newer signer than this node",
            "`keel mesh etcd signer` there names it; `keel mesh trust add --root` here, with that"
            " name, has this node follow it",
        )
    silent = [member.display for member in others if member not in answers]
    untrusting = [member.display for member in answers if not answers[member].trusts_you]
    if gone in node.view.removed and not silent and not untrusting:
        return
    remove = f"keel mesh remove --lost {name} --confirm {name}"
    trust = f"keel mesh trust add --root {node.name}"
    steps = []
    if gone not in node.view.removed:
        voted = gone in node.blocked
        steps.append(f"{'on more than half of the members' if voted else 'here'} `{remove}`")
    if untrusting:
        steps.append(f"on {' and on '.join(untrusting)} `{remove} && {trust}`")
    if silent:
        steps.append(f"bring back {', '.join(silent)}, or remove it as well")
    raise Refused(
        "signer-not-wanted",
        f"without a copy of {name}'s keys this node needs a new root, and every member's consent",
        f"{'; '.join(steps)}; then this again. With a copy of the keys: `--from PATH`",
    )


def read_export(file: Path) -> Encrypted:
    try:
        raw = read_file(file, max_bytes=signer_state.MAX_BYTES)
    except UnreadableFile as error:
        missing = error.error_number == errno.ENOENT
        why = f"{file} is not there" if missing else f"{file}: {error.problem}"
        raise _no_export(why) from error
    first, _, sealed = raw.partition(b"\n")
    try:
        mesh = MeshId(parse_hex(first.removeprefix(MAGIC).decode("ascii"), size=16))
    except ValueError as error:
        if MAGIC in first.replace(b"\0", b""):  # with a CR, a byte order mark, or in UTF-16
            raise Refused(
                "signer-state",
                f"{file} is damaged: an export is a binary file, and this one was copied as text",
                "copy the original export again, for example with scp",
            ) from error
        raise _no_export(f"{file} is no export of a signer") from error
    return Encrypted(file=file, mesh=mesh, sealed=sealed)


def decrypt(export: Encrypted, entered: Secret) -> signer_state.SignerState:
    for words in passphrase.candidates(entered):
        with suppress(BadSignature, BadValue):
            private = _derive_key(export.mesh, words).private
            return signer_state.parse(unseal(private, export.sealed))
    raise Refused(
        "passphrase-wrong",
        f"the passphrase is wrong, or {export.file} is damaged",
        "type it again; `sha256sum` tells a damaged copy from a good one",
    )


def _no_export(why: str) -> Refused:
    return Refused(
        "signer-state",
        why,
        "name the file that `keel mesh etcd signer export` wrote; `keel mesh etcd signer replace"
        " --from` takes the signer's /var/lib/keel/etcd as well",
    )


def _derive_key(mesh: MeshId, words: Secret) -> WgPair:
    salt = hashlib.sha256(f"keel signer {mesh}".encode()).digest()[:SALT_BYTES]
    return passphrase_pair(words, salt)
