"""Finds the programs' certificates that end with their root.

Such a certificate is neither expired nor revoked, so the signer's ledger still lists it. keel
replaces the files that it installs, but only the operator can replace exported files.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from enum import StrEnum

from cryptography import x509
from msgspec import Struct

from keel.mesh.etcd.credentials import programs
from keel.mesh.etcdpki import certs, ledger
from keel.mesh.etcdstate import files
from keel.mesh.node.store import Node
from keel.ports import Host

ASK_SECONDS = 2.0  # A stolen member must not delay `replace-ca-now` for longer.


class Validity(StrEnum):
    VALID = "valid"
    EXPIRED = "expired"
    ROOT_REPLACED = "root-replaced"
    PENDING = "pending"  # The signer has not issued the first certificate yet.
    UNKNOWN = "unknown"


class Exported(Struct, frozen=True, kw_only=True):
    """A certificate that was created with --out. Only its member knows that for certain."""

    member: str
    name: str
    is_certain: bool = True

    @property
    def hint(self) -> str:
        condition = "" if self.is_certain else f"if {self.name} was created with --out, "
        command = f"keel mesh etcd credentials {self.name} --out DIR"
        return f"hint: {condition}run `{command}` on {self.member}, and install the new files"


def judge(leaf: x509.Certificate, roots: Sequence[x509.Certificate], now: datetime) -> Validity:
    """`roots` are the roots that this node trusts. This node may lack the newest root."""
    if leaf.not_valid_after_utc <= now:
        return Validity.EXPIRED
    if any(certs.is_issued_by(leaf, root) for root in roots):
        return Validity.VALID
    _, generation = certs.parse_root_name(leaf.issuer)
    is_older = any(generation < certs.generation_of(root) for root in roots)
    return Validity.ROOT_REPLACED if is_older else Validity.UNKNOWN


def exported(host: Host, node: Node, *, except_root: int | None) -> tuple[Exported, ...]:
    """On the signer, return the exported certificates, except those of the root of that number."""
    valid = ledger.valid_credentials(files.load_ledger(host), host.clock.now())
    newest = {(line.ed25519, line.name or ""): line.generation for line in valid}
    ending = [(key, name) for (key, name), root in newest.items() if root != except_root]
    members = {key for key, _ in ending}
    reports = programs.fetch_programs(host, node, members, timeout_seconds=ASK_SECONDS)
    found = []
    for key, name in ending:
        program = reports.get(key, {}).get(name)
        if node.view.by_key(key) is not None and (program is None or program.owner is None):
            found.append(Exported(member=node.name_of(key), name=name, is_certain=bool(program)))
    return tuple(sorted(found, key=lambda one: (one.member, one.name)))


def warnings(ending: Sequence[Exported]) -> Iterator[str]:
    yield "warning: every certificate that was created with --out or --bundle stops working"
    for one in ending:
        doubt = "" if one.is_certain else ", unless keel installs its files"
        yield f"warning: {one.name} from {one.member} loses access to etcd{doubt}"
