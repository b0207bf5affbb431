"""Makes a rotation wait until every program uses a certificate of the root that remains.

Invariants:
* A program is awaited while it has a valid certificate of the root that is being retired, until its
  member reports that a certificate of the remaining root is in use.
* (G1) Installed files count as in use once the program's command has succeeded. Exported files
  count once the operator has acknowledged them with the fingerprint of the remaining root.
* An acknowledgment is reset when the program gets a certificate of another root.
* The program's member stores these facts, so they survive the loss of the signer.
* keel does not print the fingerprint that it asks for. The operator has to read it from the files.
  Only `credentials --bundle` prints the fingerprint of a root.
"""

import re

from cryptography import x509

from keel.mesh.etcd.credentials import programs as credentials
from keel.mesh.etcdpki import certs, ledger
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import Direction, SigningRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import Waiting
from keel.values.record_types import replace

COMMAND = "keel mesh etcd credentials"
READ_FINGERPRINT = "openssl x509 -noout -fingerprint -sha256 -in ca.pem"


def pending_programs(host: Host, node: Node, record: SigningRecord) -> tuple[Waiting, ...]:
    """Return the programs that may still use a certificate of the root that is being retired."""
    target = certs.generation_of(_remaining_root(record))
    retiring = set(map(certs.generation_of, signer.roots(record))) - {target}
    valid = ledger.valid_credentials(files.load_ledger(host), host.clock.now())
    affected = {(line.ed25519, line.name or "") for line in valid if line.generation in retiring}
    reports = credentials.fetch_programs(host, node, {key for key, _ in affected})
    waiting = []
    for key, name in sorted(affected):
        lines = [line for line in valid if (line.ed25519, line.name) == (key, name)]
        # In a rollback, a certificate from before the rotation is still valid. It does not count,
        # because the program may have replaced it with a newer one.
        newest = lines[-1].generation
        renewed = {line.credential for line in lines if newest == line.generation == target}
        program = reports.get(key, {}).get(name)
        if program is not None and program.in_use and program.certificate in renewed:
            continue
        member = node.name_of(key)
        remedy = ""
        if program is not None and program.owner is not None:
            why = (
                f'{member} must renew the certificate of "{name}" and run its --run command, if any'
            )
        elif key not in reports:
            why = f'{member} has not reported which certificate "{name}" uses'
        elif renewed:
            why = (
                f'install the new files of "{name}". In their directory, read the FINGERPRINT with'
                f" `{READ_FINGERPRINT}`. Then acknowledge the files on {member}"
            )
            # The operator must read the fingerprint from the files.
            remedy = f"{COMMAND} {name} --acknowledge FINGERPRINT"
        else:
            why = (
                f'create new credentials for "{name}" on {member}, because the newest ones are from'
                f" root g{newest}"
            )
            remedy = f"{COMMAND} {name} --out DIR"
        what = credentials.describe(name)
        waiting.append(Waiting(what=what, waiting_for=member, why=why, remedy=remedy))
    return tuple(waiting)


def acknowledge(host: Host, name: str, fingerprint: str) -> None:
    """Record that exported files are in use.

    `fingerprint` identifies the first root in ca.pem (G1).
    """
    with store.between_passes(host):
        note = _check_acknowledgement(host, name, fingerprint)
        why = f"record that {name} uses its new files"
        host.begin((not note.acknowledged, "acknowledge", name, why))
        files.save_credential(host, name, replace(note, acknowledged=True))


def _check_acknowledgement(host: Host, name: str, fingerprint: str) -> files.CredentialNote:
    note = files.load_credential(host, name)
    record = files.load_signing_record(host)
    if note is None or note.revoked:
        raise unknown_program(name)
    if note.owner is not None:
        raise Refused(
            "credential-here",
            f"{name} needs no acknowledgment, because keel installs its files on this node",
            "run `keel mesh etcd rotate-ca` on the signer to see what the rotation is waiting for",
        )
    root = None if record is None or len(record.roots) == 1 else _remaining_root(record)
    if root is None or signer.signing_root(State(host), programs=True) != root:
        raise Refused(
            "rotation-none",
            "this node knows of no rotation that is waiting for new credentials",
            "run `keel mesh etcd rotate-ca` on the signer to see the state of the rotation",
        )
    certificate = note.leaf
    number = certs.generation_of(root)
    if certificate is None or not certs.is_issued_by(certificate, root):
        raise Refused(
            "credential-old",
            f"the newest certificate of {name} is not from root g{number}",
            f"run `{COMMAND} {name} --out DIR`, install the new files, and acknowledge them",
        )
    if _digits_of(fingerprint) != certs.fingerprint(root):
        raise Refused(
            "credential-root",
            f"the given fingerprint is not that of root g{number}",
            "install the new files where the program runs. Get the fingerprint there with"
            f" `{READ_FINGERPRINT}`",
        )
    return note


def _digits_of(fingerprint: str) -> str:
    """Drop the label and the separators with which openssl, keytool or a browser prints it."""
    return re.sub(r"sha\W?256|fingerprint|\W", "", fingerprint.rpartition("=")[2].lower())


def _remaining_root(record: SigningRecord) -> x509.Certificate:
    return signer.roots(record)[-1 if record.direction is Direction.BACK else 0]


def unknown_program(name: str, why_unsure: str = "") -> Refused:
    """Return the refusal for an unknown name. `why_unsure` says why the signer was not asked."""
    detail = f", and {why_unsure}" if why_unsure else ""
    return Refused(
        "credential-unknown",
        f"this node knows no certificate for {name}{detail}",
        "run `keel mesh etcd credentials` to list the certificates. Then run this command on the"
        " member that the list names",
    )
