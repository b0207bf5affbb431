"""credentials/NAME/note.json: a member's record of a program's certificate."""

from datetime import datetime

from cryptography import x509

from keel.mesh.etcdpki.certs import parse_certificate
from keel.publicrecord import StateRecord


class CredentialNote(StateRecord, frozen=True, kw_only=True):
    since: datetime
    owner: str | None = None  # the local user; None if the files were exported for use elsewhere
    certificate: bytes | None = None
    told: str = ""  # digest of the files for which the program's command last succeeded
    tried: datetime | None = None  # when that command last failed
    revoked: bool = False  # the signer has yet to be asked to revoke it
    acknowledged: bool = False  # the operator confirmed that the exported files are in use

    @property
    def leaf(self) -> x509.Certificate | None:
        return None if self.certificate is None else parse_certificate(self.certificate)
