"""Requests and answers of /v1/etcd about certificates for programs and client ports.

A request always concerns its sender's own programs. Fields of type bytes hold DER.
"""

from datetime import datetime

from msgspec import Struct

from keel.mesh.etcdpki.certs import Serial, parse_certificate
from keel.values.types import NodeName, SigningKey

SIGN = "sign-credential"
REVOKE = "revoke-credential"
LIST = "credentials"
HELD = "held-credentials"


class SignCredential(Struct, frozen=True, kw_only=True):
    name: NodeName | None = None  # None for etcd's client port
    request: bytes


class SignCredentialAnswer(Struct, frozen=True, kw_only=True):
    certificate: bytes


class RevokeCredential(Struct, frozen=True, kw_only=True):
    name: NodeName
    certificate: bytes | None = None  # a certificate that the signer's ledger may lack


class Program(Struct, frozen=True, kw_only=True):
    name: NodeName
    certificate: bytes
    in_use: bool  # the program is known to use this certificate
    owner: str | None = None  # None if the files were exported

    @property
    def not_after(self) -> datetime:
        return parse_certificate(self.certificate).not_valid_after_utc


class ProgramsAnswer(Struct, frozen=True, kw_only=True):
    programs: tuple[Program, ...] = ()


class ClientPortAnswer(Struct, frozen=True, kw_only=True):
    certificate: bytes | None = None


class IssuedCredential(Struct, frozen=True, kw_only=True):
    member: SigningKey
    name: str
    serial: Serial
    not_after: datetime


class CredentialsAnswer(Struct, frozen=True, kw_only=True):
    credentials: tuple[IssuedCredential, ...]
