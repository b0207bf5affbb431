"""Requests and answers of /v1/etcd about grants, etcd's members and a reset.

A grant is a member's intermediate certificate, with the roots and the revocation list. An epoch is
a sequence number: the cluster record and the signing record each have their own.

A field of type bytes holds a certificate or a CRL in DER, or else an encoded envelope.
"""

from datetime import datetime

from msgspec import Struct

from keel.mesh.etcdmsg.signed_records import Grant
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.learner_log import EtcdHealth
from keel.mesh.membership.records import in_range
from keel.results.outcome import Step
from keel.values.types import Capability, EtcdClusterId, Fingerprint, FormationId

PROBE = "probe"
PROBE_SECONDS = 8.0  # two round trips and a lost packet
LOG = "log"


class Ask(Struct, frozen=True, kw_only=True):
    """A request without arguments."""


class Probe(Struct, frozen=True, kw_only=True):
    """Asks a member for the state of its etcd. The answer is a `ProbeAnswer`.

    With `of_me`, the answer also has the sender's newest self record that the member knows.
    """

    of_me: bool = False


class ProbeAnswer(Struct, frozen=True, kw_only=True):
    """A member's report on its part in the etcd cluster.

    Attributes:
        capability: Whether the member can run etcd.
        confirmed: Whether the member's join is confirmed.
        window_open: Whether a network change on the member is waiting for its confirmation.
        stage: How far the member has come in joining the cluster.
        epoch: The epoch of the member's cluster record; 0 if the member lacks that record.
        holder_epoch: The epoch of the signing record that the member has accepted, or 0.
        crl_number: The number of the member's revocation list, or 0.
        sees_leader: Whether the member's etcd has a leader.
        formation: The ID of the bootstrap or reset that created the member's cluster.
        cluster_id: etcd's ID of that cluster.
        root: The fingerprint of the newest root that the member trusts.
        intermediate: The serial number of the member's intermediate certificate, unless its root
            was replaced.
        given_up: The formations that the member has abandoned.
        newest_of_you: The sender's newest self record that the member knows, if requested.
        trusts_you: Whether the sender is a trust root of the member.
        etcd: The status of the member's etcd; None if etcd does not respond.
        replacing: Whether the member is waiting for a new member ID.
    """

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
    newest_of_you: bytes | None = None
    trusts_you: bool = False
    etcd: EtcdHealth | None = None
    replacing: bool = False

    def __post_init__(self) -> None:
        for value in (self.epoch, self.holder_epoch, self.crl_number):
            in_range(value, "an epoch or a CRL number")


class Enroll(Struct, frozen=True, kw_only=True):
    """Asks the signer for a member's intermediate certificate. The answer is an `EnrollAnswer`.

    `enrolment` is the member's signed `Enrolment`. `admissions` are the roster records that lead
    from the founder of the mesh to the member, because the signer may not know the member yet.
    """

    enrolment: bytes
    admissions: tuple[bytes, ...]


class EnrollAnswer(Struct, frozen=True, kw_only=True):
    """The signer's `Grant` for an `Enroll` request.

    `record` may have a cluster record, and `why` the reason that there is none. keel sets neither
    field: the signer sends the cluster record in a `TakeRecord`.
    """

    grant: Grant
    record: bytes | None = None
    why: str | None = None


class TakeGrant(Struct, frozen=True, kw_only=True):
    """Delivers a `Grant` to the member that it was issued for."""

    grant: Grant


class TakeGrantAnswer(Struct, frozen=True, kw_only=True):
    """Answers `TakeGrant` with the serial number of the member's intermediate certificate.

    A member that already had a certificate keeps it, and returns that serial number.
    """

    intermediate: Serial


class TakeRecord(Struct, frozen=True, kw_only=True):
    """Delivers a signed `ClusterRecord` to a member. The answer is a `TakeRecordAnswer`.

    `introductions` are the roster records of the listed members, which the receiver may lack.
    """

    record: bytes
    introductions: tuple[bytes, ...] = ()


class TakeRecordAnswer(Struct, frozen=True, kw_only=True):
    """The member's stage and the epoch of its cluster record, after it has accepted a record."""

    stage: Stage
    epoch: int


class Revoke(Struct, frozen=True, kw_only=True):
    """Asks the signer to revoke the certificates of a removed member.

    `revocation` is a signed `Revocation`. `records` are the roster records that removed the member.
    """

    revocation: bytes
    records: tuple[bytes, ...] = ()


class RevokeAnswer(Struct, frozen=True, kw_only=True):
    """Answers `Revoke` with the number of the signer's current revocation list."""

    crl_number: int


class AskPlace(Struct, frozen=True, kw_only=True):
    """Asks the signer for the sender's position in the queue of members that wait to join etcd."""


class PlaceAnswer(Struct, frozen=True, kw_only=True):
    """The signer's answer to `AskPlace`.

    Attributes:
        cluster: Whether an etcd cluster exists.
        of: The number of members in the queue.
        why: The reason why the sender must wait, as text for the operator.
        place: The sender's position, counted from 1; None if the sender is not in the queue.
    """

    cluster: bool
    of: int
    why: str
    place: int | None = None


class AskReplace(Struct, frozen=True, kw_only=True):
    """Asks the signer for a new etcd member ID, because the sender's data is lost or unusable.

    With `dry_run`, the signer only returns its plan.
    """

    dry_run: bool = False


class ReplaceAnswer(Struct, frozen=True, kw_only=True):
    """The signer's answer to `AskReplace`.

    Attributes:
        steps: The signer's plan for the replacement.
        newest_of_you: The sender's newest self record that the signer knows.
        record: The signed cluster record with which the sender joins again, once it is ready.
        waiting_for: What the signer is waiting for, if the record is not ready.
        why: The reason for that wait, as text for the operator.
    """

    steps: tuple[Step, ...]
    newest_of_you: bytes | None = None
    record: bytes | None = None
    waiting_for: str | None = None
    why: str | None = None


class Tell(Struct, frozen=True, kw_only=True):
    """Asks a member for the newest items that the root has signed. The answer is a `TellAnswer`.

    A new signer, or a signer whose disk was restored, sends this request to catch up.
    """


class TellAnswer(Struct, frozen=True, kw_only=True):
    """The newest items signed by the root that a member has. A missing item is None.

    Attributes:
        crl: The revocation list, in DER.
        intermediate: The member's intermediate certificate, in DER.
        record: The member's signed cluster record.
        formed: Whether the cluster of that record has had a leader.
        signing: The signing record that the member follows, if its author was removed.
    """

    NEW_FIELDS = ("signing",)

    crl: bytes | None = None
    intermediate: bytes | None = None
    record: bytes | None = None
    formed: bool = False
    signing: bytes | None = None


class RestartAnswer(Struct, frozen=True, kw_only=True):
    """A voter's answer to a member that wants to restart its etcd.

    If `why` is None, the sender may restart within half a minute. Otherwise `why` is the objection.
    """

    why: str | None = None


class RotationAnswer(Struct, frozen=True, kw_only=True):
    """A member's report on its progress while the root certificate is replaced.

    If `why` is None, the member's etcd matches the signing record with this `epoch`. Otherwise
    `why` says what is missing.
    """

    epoch: int
    why: str | None = None


class LogAnswer(Struct, frozen=True, kw_only=True):
    """The end of a member's raft log.

    `revision` and `records` describe the database, which may lag behind the log. They are its
    newest revision and its number of entries, as `etcdutl snapshot status` reports them.
    """

    term: int
    index: int
    member: int
    voters: tuple[int, ...]
    revision: int
    records: int
    written: datetime


class Term(Struct, frozen=True, kw_only=True):
    number: int
    first: int  # the index of its first known entry


class TermsAnswer(Struct, frozen=True, kw_only=True):
    """The terms of the entries `first` to `commit` in a member's raft log, which are committed."""

    cluster: int
    first: int
    commit: int
    terms: tuple[Term, ...]  # the oldest first


class AskReset(Struct, frozen=True, kw_only=True):
    """Asks the signer for a new cluster, made from the sender's data."""

    formation: FormationId


class ResetAnswer(Struct, frozen=True, kw_only=True):
    record: bytes  # a cluster record that names only the sender
