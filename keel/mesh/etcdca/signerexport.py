"""`keel mesh etcd signer export` and `replace`: the keys on paper, so to speak, and the way back,
also where nobody has them any more.

A new root is a replacement of the old one like any other (keel.mesh.rotation), but without a way
back.

(X1) The file is encrypted with a passphrase that keel never keeps; it is of use in this mesh alone.
(X2) Nobody takes over from a signer that answers: it moves by its own word.
(X3) The same root signs on, under the next epoch. A record known here that has newer roots stays,
     as far as the file has a key of theirs.
(X4) Only the operators vouch for a new root: a member follows it from one of its trust roots, and
     once the signer that it obeyed was removed (keel.mesh.etcdca.signerrecord, R2). So it is made
     when every other member that can run etcd says that it will follow.
(X5) A new root signs nothing before each running etcd has loaded it
     (keel.mesh.etcdcluster.signercatchup, U4). Its number is that of the record which names it
     first: no root had that before.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct, structs

from keel import codec
from keel.errors import BadSignature, BadValue, Refused, StateCorrupt
from keel.mesh.channel import broadcast
from keel.mesh.etcdca import healthprobe, signerrecord, signerstate, signing, stalesigner
from keel.mesh.etcdca.signerstate import SignerState
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import Restored, files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import members
from keel.mesh.membership.keypairs import SALT_BYTES, WgPair, passphrase_pair, seal, unseal
from keel.mesh.node import store
from keel.mesh.node.removed import refuse_removed
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.outcome import Plan
from keel.ports import Host
from keel.types import Fingerprint, MeshId, Secret, parse_hex

MAGIC = b"keel signer 1 "
"""Then the mesh's ID to the end of the line, and what is encrypted."""
MIN_PASSPHRASE = 12
CLAIMED_SECONDS = 10.0
EXPORTED_WITHIN = timedelta(days=7)


class Exported(Struct, frozen=True, kw_only=True):
    """exported.json: when the last file was written, and of which signing root."""

    time: datetime
    root: Fingerprint


def export(host: Host, node: Node, file: Path, ask: Callable[[], Secret]) -> None:
    """The signer's files in a new one, which `replace` takes. `ask`: for the passphrase, once
    nothing else is in the way. Refused on another member."""
    authority = signing.require_authority(host)
    if host.files.exists(file):
        raise Refused("file-taken", f"{file} is there already", "name a new file")
    host.begin(Plan.of((True, "write", str(file), "the root's key and the ledger, encrypted")))
    passphrase = ask()
    if len(passphrase.reveal()) < MIN_PASSPHRASE:
        raise Refused(
            "passphrase-short",
            f"a passphrase has {MIN_PASSPHRASE} characters at least: whoever finds the file may try"
            " as many as they like",
            "four random words are easy to keep",
        )
    with store.locked(host, "the mesh"):
        state = signerstate.collect(host, node)
    sealed = seal(_pair(node.mesh, passphrase).public, codec.dumps(state))
    host.files.write(file, MAGIC + node.mesh.encode() + b"\n" + sealed)
    made = Exported(time=host.clock.now(), root=certs.fingerprint(authority.certificate))
    host.files.write(host.paths.signer_exported, codec.dumps(made))


def last_export(host: Host) -> Exported | None:
    """Of the root that signs now; None when there is none."""
    path = host.paths.signer_exported
    found = codec.read_state(Exported, path, host.files.read(path))
    authority = State(host).authority if found else None
    signs = authority and certs.fingerprint(authority.certificate)
    return found if found and found.root == signs else None


def is_missing(state: State) -> bool:
    """Whether this node signs, and there was time enough to export its keys."""
    found = state.authority
    if found is None or last_export(state.host) is not None:
        return False
    return state.host.clock.now() - found.certificate.not_valid_before_utc > EXPORTED_WITHIN


def replace(host: Host, node: Node, source: Path, ask: Callable[[], Secret] | None) -> str:
    """This node signs from now on, with what is in an export, or in the directory of a signer's
    disk (no passphrase). The name of the one before. Refused while that one answers."""
    gone = _refuse_answering(host, node)
    instead = f"with the same root, instead of {gone}; nothing restarts"
    host.begin(Plan.of((True, "sign", "this node", instead)))
    state = opened(host, source, ask()) if ask else signerstate.collect(host, node, source)
    with store.locked(host, "the mesh"):
        node = store.require(host)
        raw = signerrecord.sign_on(host, node, state)
        now, before = host.clock.now(), signer.obeyed(State(host)) or state.signer
        files.save_restored(host, Restored(since=now, heard=(before,)))  # it says no more
        signerstate.keep(host, structs.replace(state, time=now))
        files.save_signing_record(host, raw)
    _begun(host)
    return gone


def _begun(host: Host) -> None:
    """This node's record is on its disk, and counts: everybody hears it."""
    signerrecord.follow(host)
    kick_tend(host)  # it asks the members what was signed since
    node, raw = store.require(host), files.load_signing_envelope(host) or b""
    broadcast.push_records(host, node, store.others(node), (raw,))


def _refuse_answering(host: Host, node: Node) -> str:
    """What the signer is called that is gone; Refused when it is not, or is unknown here."""
    key = signer.obeyed(State(host))
    if key is None or not files.load_roots(host):
        raise Refused(
            "no-certificate",
            "this node is no member of the etcd cluster, and knows no signer",
            "run it on a member: `keel mesh etcd status` names them",
        )
    if key == node.key:
        raise Refused("signer-here", "this node signs already", "nothing is to be done")
    member = node.view.by_key(key)
    name = members.name_of(node.roster, key) if member is None else member.display
    if member is not None:
        host.console.waiting(f"asking {name} whether it still signs")
        heard = broadcast.ping(host, node, (member,), timeout_seconds=CLAIMED_SECONDS)
        if broadcast.answered(heard):
            raise Refused(
                "signer-answers",
                f"{name} is the signer, and it answers",
                "`keel mesh etcd signer move` there, with the name of this node",
            )
    return name


def begin_new_root(host: Host, node: Node) -> None:
    """The same with a root of its own, where nobody has a copy of the keys. Refused until every
    member wants it so."""
    gone = _refuse_answering(host, node)
    _refuse_unwanted(host, node, gone)
    root = f"g{signerrecord.next_epoch(host, node)}"
    loads = "each loads both roots; one at a time, the leader last"
    host.begin(
        Plan.of(
            (True, "make-root", root, "it is trusted beside the old one, whose key is lost"),
            (True, "restart", "every etcd", loads),
            (True, "sign", "this node", "every certificate anew, without restarts"),
            (True, "wait", "the operator", "`keel mesh etcd rotate-ca drop-old` ends the old root"),
        )
    )
    with store.locked(host, "the mesh"):
        node = store.require(host)
        old = signer.signing_root(State(host)) or files.load_roots(host)[0]
        number = signerrecord.next_epoch(host, node)
        stalesigner.ask_first(host)  # X5
        new = signing.make_generation(host, node, number, certs.algorithm_of(old))
        signerrecord.decide(host, node, signs=number, roots=(new.certificate, old))
    _begun(host)


def _refuse_unwanted(host: Host, node: Node, name: str) -> None:
    """X4; `name`: of the signer that is gone."""
    refuse_removed(host, node)
    gone = signer.obeyed(State(host))
    others = [one for one in healthprobe.capable_others(node) if one.key != gone]
    said = healthprobe.probe(State(host, node), others)
    newer = [one.display for one in said if said[one].holder_epoch > signer.held_epoch(State(host))]
    if newer:
        raise Refused(
            "signer-newer",
            f"{newer[0]} has heard of a newer signer than this node",
            "`keel mesh etcd signer` there names it; `keel mesh trust add --root` here, with that"
            " name, has this node follow it",
        )
    silent = [one.display for one in others if one not in said]
    open_ones = [one.display for one in others if one in said and not said[one].trusts_you]
    if gone in node.view.removed and not silent and not open_ones:
        return
    remove = f"keel mesh remove --lost {name} --confirm {name}"
    trust = f"keel mesh trust add --root {node.name}"
    left = []
    if gone not in node.view.removed:
        voted = gone in node.blocked
        left.append(f"{'on more than half of the members' if voted else 'here'} `{remove}`")
    if open_ones:
        left.append(f"on {' and on '.join(open_ones)} `{remove} && {trust}`")
    if silent:
        left.append(f"bring back {', '.join(silent)}, or remove it as well")
    raise Refused(
        "signer-not-wanted",
        f"without a copy of {name}'s keys this node needs a new root, and every member has to want"
        " that",
        f"{'; '.join(left)}; then this again. With a copy of the keys: `--from PATH`",
    )


def opened(host: Host, file: Path, passphrase: Secret) -> SignerState:
    """What is in an export; Refused (signer-state, passphrase-wrong)."""
    raw = _read(host, file)
    first, _, sealed = raw.partition(b"\n")
    try:
        mesh = first.removeprefix(MAGIC).decode("ascii")
        parse_hex(mesh, size=16)
    except ValueError as error:
        raise _no_export(f"{file} is no export of a signer") from error
    try:
        return signerstate.parse(unseal(_pair(MeshId(mesh), passphrase).private, sealed))
    except (BadSignature, BadValue) as error:
        raise Refused(
            "passphrase-wrong",
            f"the passphrase does not open {file}, or that is damaged",
            "type it again; `sha256sum` tells a damaged copy from a good one",
        ) from error


def _read(host: Host, file: Path) -> bytes:
    """What an operator named is none of keel's own state: nothing has to be put back."""
    try:
        raw = host.files.read(file, max_bytes=signerstate.MAX_BYTES)
    except StateCorrupt as error:
        raise _no_export(error.summary()) from error
    if raw is None:
        raise _no_export(f"{file} is not there")
    return raw


def _no_export(why: str) -> Refused:
    return Refused(
        "signer-state",
        why,
        "name the file that `keel mesh etcd signer export` wrote; `keel mesh etcd signer replace"
        " --from` takes the signer's /var/lib/keel/etcd as well",
    )


def _pair(mesh: MeshId, passphrase: Secret) -> WgPair:
    """X1: another one in each mesh."""
    salt = hashlib.sha256(f"keel signer {mesh}".encode()).digest()[:SALT_BYTES]
    return passphrase_pair(passphrase, salt)
