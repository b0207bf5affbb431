"""`keel mesh etcd signer export` backs up the signer's keys, and `replace` replaces a lost signer.

With the old signer's files, the same root continues to sign. Without them, a new root replaces the
old root as in a rotation (keel.mesh.etcd.rotation), but with no rollback.

Invariants:
* (X1) An export is always encrypted, and never overwrites a file.
* (X2) A signer that responds is not replaced.
* (X3) Signing is suspended before the new signing record is written. So the new signer grants
  nothing before it has caught up (keel.mesh.etcd.signer.catch_up).
* (X4) `signer replace` creates a new root only if every other member that can run etcd would accept
  that root: the old signer is removed, and each of those members responds and has this node as a
  trust root. With the recovery key, keel.mesh.recovery.takeover needs no trust roots.
* If the old signer died before every member had a certificate of its last root, the new root
  replaces all roots at once. Such a member could not restart etcd to load a second root.
"""

import hashlib
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import NoReturn

from msgspec import Struct, structs

from keel.formats import codec
from keel.mesh.channel import broadcast
from keel.mesh.etcd.ca import health_probe, signing, stale_signer
from keel.mesh.etcd.signer import (
    passphrase,
    record as signer_record,
    state as signer_state,
    succession,
)
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdstate import Restored, Stage, files, signer
from keel.mesh.etcdstate.remedies import (
    replace_this_node,
    trust_signer,
    with_key,
    without_root_key,
)
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import commands
from keel.mesh.membership.key_pairs import SALT_BYTES, WgPair, passphrase_pair, seal, unseal
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.records import Direction
from keel.mesh.node import removed, self_record, store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import BadSignature, BadValue, Refused
from keel.results.remedy import Case, Remedy, run, when
from keel.values.types import Fingerprint, MeshId, Secret, SigningKey, parse_hex

MAGIC = b"keel signer 1 "  # followed by the mesh's ID, a newline and the ciphertext
OUTAGE = "etcd is unavailable until most members have restarted"


class Exported(Struct, frozen=True, kw_only=True):
    """The content of exported.json: when the keys were last exported, and for which root."""

    time: datetime
    root: Fingerprint


def export(host: Host, node: Node, file: Path, ask: Callable[[], Secret]) -> None:
    """Write the signer's files, encrypted, to a new file. `ask` prompts for the passphrase."""
    authority = signing.require_authority(host)
    store.refuse_existing(host, file)
    store.refuse_missing_directory(file)
    write = f"write the root's key and the list of signed certificates to {file}, encrypted"
    host.begin((True, "write", str(file), write))
    secret = passphrase.for_new_export(ask())
    with store.locked(host):
        state = signer_state.collect(host, node)
    sealed = seal(_derive_key(node.mesh, secret).public, codec.dumps(state))
    # Check again after the prompt (X1). `files.create` would need hard links, which FAT lacks.
    store.refuse_existing(host, file)
    host.files.write(file, MAGIC + node.mesh.encode() + b"\n" + sealed)
    exported = Exported(time=host.clock.now(), root=certs.fingerprint(authority.certificate))
    host.save(host.paths.signer_exported, exported)


def last_export(host: Host) -> Exported | None:
    """Return the last export, if that export has the root that signs now."""
    last = store.load_optional(host, Exported, host.paths.signer_exported)
    root = State(host).authority if last else None
    return last if last and root and last.root == certs.fingerprint(root.certificate) else None


def take_over(host: Host, state: signer_state.SignerState) -> None:
    """Become the signer with these files. The caller has checked that the old signer is gone."""
    with State(host).locked() as current:
        skip = signer_record.SKIPPED_EPOCHS
        raw = signer_record.draft_takeover(host, current.node, state, skip=skip)
        now = host.clock.now()
        previous = signer.verified_signer(succession.up_to_date(current))
        state = signer_state.for_takeover(current, state, is_own=previous == current.node.key)
        previous = previous or state.signer
        restored = Restored(since=now, heard=(previous,))  # Do not wait for the old signer.
        host.save(host.paths.signer_restored, restored)
        host.save(host.paths.signer_state, structs.replace(state, time=now))
        host.files.write(host.paths.signing, raw)
    _announce(host)


def _announce(host: Host) -> None:
    signer_record.follow(host)
    units.trigger_tend(host)  # The pass asks the members what was signed in the meantime.
    node = store.require(host)
    raw = files.load_signing_envelope(host) or b""
    broadcast.push_records(host, node, store.others(node), (raw,))


def require_signer_gone(host: Host, node: Node) -> SigningKey:
    """Refuse unless another member is the signer and does not respond (X2). Return its key."""
    state = State(host, node)
    key = signer.verified_signer(state)
    if not state.roots and succession.forgotten_own_record(state):
        problem = "this node is the signer, but its disk is from before its first certificate"
        raise Refused(rule_names.SIGNER_KEY_MISSING, problem, replace_this_node(node))
    if key is None or not state.roots or not self_record.is_capable(host, state.spec):
        raise Refused(
            rule_names.NO_CERTIFICATE,
            "this node cannot become the signer, because it does not run etcd",
            "run this command on a member that runs etcd",
        )
    if signer.has_lost_key(state):
        problem = "this node is already the signer, but does not have the root's key"
        raise Refused(rule_names.SIGNER_KEY_MISSING, problem, without_root_key(node))
    if key == node.key:
        raise Refused("signer-here", "this node is already the signer", "no action is needed")
    member = node.view.by_key(key)
    name = node.name_of(key)
    if member is not None:
        host.console.waiting(f"Checking whether the signer {name} responds")
        answers = broadcast.ping(host, node, (member,))
        if broadcast.answered(answers):
            _refuse_responding(state, member)
    return key


def _refuse_responding(state: State, member: Member) -> NoReturn:
    """Suggest a move only if the member is still the signer. It may have handed over its keys."""
    answers = health_probe.probe(state, (member,))
    refuse_outdated(state, answers, signer.signer_epoch(State(state.host)))
    name = member.display
    move = run(f"keel mesh etcd signer move {state.node.name}", on=name)
    sync = Remedy.of(run("keel mesh sync", on=name), run("keel mesh sync"), "then try again")
    text = f"cannot replace the signer: {name} still responds"
    raise Refused("signer-answers", text, move if answers else sync)


def refuse_outdated(state: State, answers: health_probe.Answers, epoch: int) -> None:
    """Refuse if a member follows a newer signing record than this node, which is at `epoch`."""
    if newer := [member.display for member in answers if answers[member].holder_epoch > epoch]:
        claimant = succession.claimant(state)
        fetch = Remedy.of(run("keel mesh sync"), run("keel mesh etcd tend", "to apply that change"))
        raise Refused(
            rule_names.SIGNER_NEWER,
            f"{newer[0]} knows of a change of the signer or of the root certificate that this node"
            " has not accepted",
            trust_signer(claimant.display) if claimant else fetch,
        )


def begin_new_root(host: Host, node: Node) -> Direction:
    """Become the signer with a new root, because the old root's key is lost."""
    previous = require_signer_gone(host, node)
    root = f"g{next_generation(host, node)}"
    answers = _refuse_unwanted(host, node, previous)
    # Such a member could not restart etcd to load a second root.
    if behind := _with_replaced_root(State(host, node), answers):
        _begin_at_once(host, node, behind)
        return Direction.NOW
    restart = "restart etcd on one member at a time, so that it trusts both roots"
    wait = "wait for you to retire the old root with `keel mesh etcd rotate-ca drop-old`"
    host.begin(
        (True, "make-root", root, f"create root {root}, and make this node the signer"),
        (True, "restart", "every etcd", restart),
        (True, "sign", "this node", "replace all certificates, without further restarts"),
        (True, "wait", "the operator", wait),
    )
    with State(host).locked() as current:
        node = current.node
        old = signer.signing_root(current) or current.roots[0]
        number = next_generation(host, node)
        stale_signer.suspend_signing(host)  # until every running etcd has loaded the new root (X3)
        new = signing.make_generation(host, node, number, certs.algorithm_of(old))
        signer_record.decide(host, node, signs=number, roots=(new.certificate, old))
    _announce(host)
    return Direction.FORWARD


def _with_replaced_root(state: State, answers: health_probe.Answers) -> list[str]:
    """Return the members of the cluster that have no certificate of a trusted root."""
    trusted = bundle.fingerprints(state.roots)
    names = [
        member.display
        for member, answer in answers.items()
        if answer.stage is Stage.FORMED and not (answer.intermediate and answer.root in trusted)
    ]
    if state.cluster.stage is Stage.FORMED and signer.serial_in_force(state) is None:
        names.append(state.node.name)
    return sorted(names)


def _begin_at_once(host: Host, node: Node, behind: list[str]) -> None:
    root = f"g{next_generation(host, node, signer_record.SKIPPED_EPOCHS)}"
    why = f"the certificates of {join_names(behind)} are not from a trusted root"
    host.begin(
        (True, "make-root", root, f"create root {root}, and make this node the signer"),
        (True, "sign", "this node", f"replace all roots and certificates at once, because {why}"),
        (True, "restart", "every etcd", f"restart every etcd. {OUTAGE}"),
    )
    replace_root_now(host)


def replace_root_now(host: Host) -> None:
    """Become the signer with a new root, and stop trusting the other roots at once.

    The caller has checked that the old signer is gone, and that the members will accept this node.
    """
    from keel.mesh.etcd.ca import revocation  # slow, and the status does not need it

    with State(host).locked() as current:
        node = current.node
        old = signer.signing_root(current) or current.roots[0]
        # An offline member may know a later root of the old signer. No two roots share a number.
        skip = signer_record.SKIPPED_EPOCHS
        number = next_generation(host, node, skip)
        new = signing.make_generation(host, node, number, certs.algorithm_of(old))
        roots = (new.certificate,)
        raw = signer_record.draft(host, node, new, roots=roots, direction=Direction.NOW, skip=skip)
        stale_signer.suspend_signing(host)  # The new signer must catch up before it signs.
        # The old CRL can only be verified until the record is written, and its entries must stay.
        revocation.issue(host, node, root=new)
        host.files.write(host.paths.signing, raw)
    _announce(host)


def next_generation(host: Host, node: Node, skip: int = 0) -> int:
    """Return a number above that of every earlier root: normally the next epoch plus `skip`."""
    epoch = signer_record.next_epoch(host, node, limit=certs.MAX_GENERATION - skip)
    # An interrupted command uses up the number of a root, but no epoch.
    trusted = (certs.generation_of(root) + 1 for root in files.load_roots(host))
    return max((epoch + skip, *trusted))


def _refuse_unwanted(host: Host, node: Node, previous: SigningKey) -> health_probe.Answers:
    """Refuse until the other members would accept a new root in place of this signer's (X4)."""
    removed.refuse_removed(host, node)
    state = State(host, node)
    name = node.name_of(previous)
    others = [member for member in health_probe.capable_others(node) if member.key != previous]
    answers = health_probe.probe(state, others)
    refuse_outdated(state, answers, signer.signer_epoch(State(state.host)))
    offline = [member for member in others if member not in answers]
    untrusting = [member.display for member in answers if not answers[member].trusts_you]
    if previous in node.view.removed and not offline and not untrusting:
        return answers
    raise Refused(
        "signer-not-wanted",
        f"replacing {name} without a copy of its keys needs a new root. {name} must be removed"
        " first, and every other member that can run etcd must be online and trust this node",
        _way_to_new_root(node, previous, untrusting, offline),
    )


def _way_to_new_root(
    node: Node, previous: SigningKey, untrusting: list[str], offline: list[Member]
) -> Remedy:
    replacement = run(commands.replace(node.view, [previous], commands.KEY_OPTION), "instead")
    remedy = with_key(node, when(Case.LOST, [node.name_of(previous)], replacement), [previous])
    if node.view.recovery_key is None:
        remedy = Remedy.of(remedy, "if you have an export of the keys, add --from FILE")
    if previous not in node.view.removed or offline:  # The removal needs the recovery key.
        return remedy
    trust = f"keel mesh trust add --root {node.name}"
    no_key = f"without the recovery key, run `{trust}` on {join_names(untrusting)}"
    return Remedy.of(remedy, f"{no_key}, and try again")


def is_export(raw: bytes) -> bool:
    """An export that was copied as text has a CR, a byte order mark, or is in UTF-16."""
    return MAGIC in raw.partition(b"\n")[0].replace(b"\0", b"")


def decrypt(file: Path, raw: bytes, ask: Callable[[], Secret]) -> signer_state.SignerState:
    """`raw` is the content of `file`. `ask` prompts for the passphrase."""
    first, _, sealed = raw.partition(b"\n")
    try:
        mesh = MeshId(parse_hex(first.removeprefix(MAGIC).decode("ascii"), size=16))
    except ValueError as error:
        raise Refused(
            rule_names.SIGNER_STATE,
            f"{file} is damaged: the export is a binary file, but was copied as text",
            "copy the original export again, for example with scp",
        ) from error
    for candidate in passphrase.candidates(ask()):
        with suppress(BadSignature, BadValue):
            return signer_state.parse(unseal(_derive_key(mesh, candidate).private, sealed))
    raise Refused(
        "passphrase-wrong",
        f"the passphrase is wrong, or {file} is damaged",
        "check the passphrase, and try again. To detect damage, compare the file with another copy"
        " using `sha256sum`",
    )


def _derive_key(mesh: MeshId, secret: Secret) -> WgPair:
    salt = hashlib.sha256(f"keel signer {mesh}".encode()).digest()[:SALT_BYTES]
    return passphrase_pair(secret, salt)
