"""Requests and answers of /v1/etcd about grants, etcd's members and a reset.

Fields of type bytes hold DER for a certificate or CRL, and otherwise an encoded envelope.
"""

from datetime import datetime

from msgspec import Struct

from keel.mesh.etcdmsg.signedrecords import Grant
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.learnerlog import EtcdHealth
from keel.mesh.membership.records import in_range
from keel.outcome import Step
from keel.record_types import public_record
from keel.types import Capability, EtcdClusterId, Fingerprint, FormationId

PROBE = "probe"
PROBE_SECONDS = 8.0  # two round trips and a lost packet, within the 15 s that a joiner waits
LOG = "log"


class Ask(Struct, frozen=True, kw_only=True):
    """A request without arguments."""


@public_record
class Probe:
    of_me: bool = False  # also send `newest_of_you`


@public_record
class ProbeAnswer:
    capability: Capability
    confirmed: bool
    window_open: bool
    stage: Stage
    epoch: int
    holder_epoch: int
    crl_number: int
    sees_leader: bool
    formation: FormationId | None = None
    cluster_id: EtcdClusterId | None = None
    root: Fingerprint | None = None
    intermediate: Serial | None = None
    given_up: tuple[FormationId, ...] = ()
    newest_of_you: bytes | None = None  # the sender's newest self record that is known here
    trusts_you: bool = False
    etcd: EtcdHealth | None = None  # None while the member's etcd does not answer
    replacing: bool = False  # its operator ran `recover --replace`

    def __post_init__(self) -> None:
        for value in (self.epoch, self.holder_epoch, self.crl_number):
            in_range(value, "a number of the signer's")


@public_record
class Enroll:
    enrolment: bytes
    admissions: tuple[bytes, ...]  # the chain from the genesis to the member


@public_record
class EnrollAnswer:
    """The grant, and either a cluster record or `why` there is none."""

    grant: Grant
    record: bytes | None = None
    why: str | None = None


@public_record
class TakeGrant:
    """Delivers a grant that the receiver did not request itself."""

    grant: Grant


@public_record
class TakeGrantAnswer:
    intermediate: Serial


@public_record
class TakeRecord:
    record: bytes
    introductions: tuple[bytes, ...] = ()  # roster records, for members that have not met yet


@public_record
class TakeRecordAnswer:
    stage: Stage
    epoch: int


@public_record
class GiveUp:
    """Asks a member to abandon a formation, unless it saw a leader."""

    formation: FormationId


@public_record
class GiveUpAnswer:
    statement: bytes  # a GivenUp, read only by a signer of the last release


@public_record
class Revoke:
    revocation: bytes
    records: tuple[bytes, ...] = ()  # the roster records that removed the member


@public_record
class RevokeAnswer:
    crl_number: int


@public_record
class AskPlace:
    """Asks for the sender's position in the queue of learners."""


@public_record
class PlaceAnswer:
    cluster: bool  # whether a cluster exists
    of: int
    why: str
    place: int | None = None  # from 1; None if the sender is not queued


@public_record
class AskReplace:
    """Asks for a new member ID, because the sender lost its data."""

    dry_run: bool = False


@public_record
class ReplaceAnswer:
    """The signer's plan, and either the new cluster record or what it waits for."""

    steps: tuple[Step, ...]
    newest_of_you: bytes | None = None  # the sender's newest self record that is known here
    record: bytes | None = None
    waiting_for: str | None = None
    why: str | None = None


@public_record
class Tell:
    """A restored signer asks a member for what it has signed."""


@public_record
class TellAnswer:
    crl: bytes | None = None
    intermediate: bytes | None = None
    record: bytes | None = None
    formed: bool = False  # the cluster of `record` had a leader


class RestartAnswer(Struct, frozen=True, kw_only=True):
    """Without `why`, the sender may restart its etcd within half a minute."""

    why: str | None = None


class RotationAnswer(Struct, frozen=True, kw_only=True):
    """Without `why`, the member's etcd matches the signing record of this epoch."""

    epoch: int
    why: str | None = None


class LogAnswer(Struct, frozen=True, kw_only=True):
    """The end of a member's Raft log. `revision` and `records` are the database's, and may lag."""

    term: int
    index: int
    member: int
    voters: tuple[int, ...]
    revision: int
    records: int
    written: datetime


class AskReset(Struct, frozen=True, kw_only=True):
    """Asks the signer for a new cluster, made from the sender's data."""

    formation: FormationId


class ResetAnswer(Struct, frozen=True, kw_only=True):
    record: bytes  # a cluster record that names only the sender
