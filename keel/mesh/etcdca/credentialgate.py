"""For which programs' certificates a rotation of etcd's root waits.

Rules:
(H1) A program that was given a certificate of the root that goes is waited for until its member
     says that files of the root that stays are in use, or until all that it was given is revoked.
(H2) Where keel keeps the files, they are in use once the program's command ended well. Elsewhere a
     person says so, by the fingerprint of the root among the files in place. The member remembers
     that beside the certificate, so no loss of the signer forgets it.
"""

from __future__ import annotations

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from msgspec.structs import replace

from keel.errors import Refused
from keel.mesh.etcdca import credentials
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import credentials_of
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.credentialnotes import CredentialNote, certificate_of
from keel.mesh.etcdstate.signer import roots, signing_root
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import name_of
from keel.mesh.membership.records import Direction, SigningRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.outcome import Plan, Waiting
from keel.ports import Host

COMMAND = "keel mesh etcd credentials"


def awaited(host: Host, node: Node, record: SigningRecord) -> tuple[Waiting, ...]:
    """By the signer's ledger and the members' word; `remedy` is what a person types there."""
    root = _root_that_stays(record)
    stays = certs.generation_of(root)
    goes = {certs.generation_of(one) for one in roots(record)} - {stays}
    live = credentials_of(files.load_ledger(host), host.clock.now())
    held = sorted({(one.ed25519, one.name or "") for one in live if one.generation in goes})
    members = {one.key: one for one in node.view.members}
    said = credentials.programs_of(host, node, {key for key, _ in held})
    found = []
    for key, name in held:
        granted = [one for one in live if (one.ed25519, one.name) == (key, name)]
        # On the way back there may be older ones of the root that stays.
        newest = granted[-1].generation
        newer = {one.credential for one in granted if newest == one.generation == stays}
        member, used = members.get(key), said.get(key, {}).get(name)
        if used is not None and used.in_use and used.certificate in newer:
            continue
        if used is not None and used.owner is not None:
            why, remedy = "it is renewed there, and then the program's command has to end well", ""
        elif key not in said:
            why = (
                "it does not say which files are in use; of a program elsewhere"
                f" `{COMMAND} {name} --out DIR` there makes new ones"
            )
            remedy = ""
        elif newer:
            why = "nobody has said that its new files are in place"
            shown = root.fingerprint(hashes.SHA256()).hex(":").upper()  # as openssl prints it
            remedy = f"{COMMAND} {name} --acknowledge {shown}"
        else:
            why, remedy = f"it has none of root g{stays} yet", f"{COMMAND} {name} --out DIR"
        whom = name_of(node.roster, key) if member is None else member.display
        found.append(
            Waiting(what=f"the certificate of {name}", waiting_for=whom, why=why, remedy=remedy)
        )
    return tuple(found)


def acknowledge(host: Host, name: str, fingerprint: str) -> None:
    """The files of a program elsewhere are in place, whose `ca.pem` begins with this root. Refused
    (credential-unknown, credential-here, rotation-none, credential-old, credential-root)."""
    with store.between_passes(host):
        held = _acknowledged(host, name, fingerprint)
        said = "its new files are in place"
        host.begin(Plan.of((not held.acknowledged, "acknowledge", name, said)))
        files.save_credential(host, name, replace(held, acknowledged=True))


def _acknowledged(host: Host, name: str, fingerprint: str) -> CredentialNote:
    """What is known of the program whose files that root's fingerprint is of."""
    held, record = files.load_credential(host, name), files.load_signing_record(host)
    if held is None or held.revoked:
        raise Refused(
            "credential-unknown",
            f"this member got no certificate for {name}",
            f"`{COMMAND}` lists them, each with the member to type this on",
        )
    if held.owner is not None:
        raise Refused(
            "credential-here",
            f"keel keeps the files of {name} on this member, and knows when they are in use",
            "`keel mesh etcd rotate-ca` on the signer shows what it waits for",
        )
    root = None if record is None or len(record.roots) == 1 else _root_that_stays(record)
    if root is None or signing_root(State(host), programs=True) != root:
        raise Refused(
            "rotation-none",
            "no rotation waits for programs' certificates now, as far as this member knows",
            "`keel mesh etcd rotate-ca` on the signer shows where it stands",
        )
    certificate, number = certificate_of(held), certs.generation_of(root)
    if certificate is None or not certs.issued(certificate, root):
        raise Refused(
            "credential-old",
            f"{name} has no certificate of root g{number} yet",
            f"`{COMMAND} {name} --out DIR` makes one; put its files in place, then this again",
        )
    if fingerprint.rpartition("=")[2].replace(":", "").lower() != certs.fingerprint(root):
        raise Refused(
            "credential-root",
            f"that is not the fingerprint of root g{number}",
            "put the new files in place; `openssl x509 -noout -fingerprint -sha256 -in ca.pem`"
            " there prints the right one then",
        )
    return held


def _root_that_stays(record: SigningRecord) -> x509.Certificate:
    """Of the two that are trusted."""
    newest, oldest = roots(record)[0], roots(record)[-1]
    return oldest if record.direction is Direction.BACK else newest
