"""The messages about etcd that members send to each other. This module is public.

This module defines the messages, but does not send them. docs/protocol.md describes the transport.

Signed records:
    The root signs a `ClusterRecord`: see `new_record` and `seal_by_root`. A member signs an
    `Enrolment` or a `Revocation`. A signed record is stored in an envelope, in the
    DSSE format. A request or an answer contains an envelope as its exact bytes.

Requests and answers:
    The other classes are the bodies of requests and their answers, such as `Probe` and
    `ProbeAnswer`.

Terms:
    The signer is the member that has the key of etcd's root certificate; field names call it the
    holder. The roster is the set of signed records that says which nodes are in the mesh. A self
    record is the roster record in which a member describes itself. A trust root is a member whose
    requests another member accepts.

Constants:
    KIND_CLUSTER, KIND_ENROLMENT, KIND_REVOCATION: The types of the three envelopes.
    MAX_RECORD_BYTES: The maximum size of an encoded envelope.
    RECORD_LIFE: How long after signing a member accepts a cluster record.
    PROBE: The message type of a `Probe`.
    PROBE_SECONDS: The timeout for the answer to a `Probe`.
"""

from keel.mesh.etcdmsg.cluster_messages import (
    PROBE,
    PROBE_SECONDS,
    Ask,
    AskPlace,
    AskReplace,
    Enroll,
    EnrollAnswer,
    PlaceAnswer,
    Probe,
    ProbeAnswer,
    ReplaceAnswer,
    RestartAnswer,
    Revoke,
    RevokeAnswer,
    RotationAnswer,
    TakeGrant,
    TakeGrantAnswer,
    TakeRecord,
    TakeRecordAnswer,
    Tell,
    TellAnswer,
)
from keel.mesh.etcdmsg.signed_records import (
    KIND_CLUSTER,
    KIND_ENROLMENT,
    KIND_REVOCATION,
    MAX_RECORD_BYTES,
    ClusterRecord,
    Enrolment,
    Grant,
    Revocation,
    new_record,
    seal_by_root,
)
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.bootstraps import RECORD_LIFE

# pydoc describes an imported name only if the name is listed here.
__all__ = [
    "KIND_CLUSTER",
    "KIND_ENROLMENT",
    "KIND_REVOCATION",
    "MAX_RECORD_BYTES",
    "PROBE",
    "PROBE_SECONDS",
    "RECORD_LIFE",
    "Ask",
    "AskPlace",
    "AskReplace",
    "ClusterRecord",
    "Enroll",
    "EnrollAnswer",
    "Enrolment",
    "Grant",
    "PlaceAnswer",
    "Probe",
    "ProbeAnswer",
    "RecordState",
    "ReplaceAnswer",
    "RestartAnswer",
    "Revocation",
    "Revoke",
    "RevokeAnswer",
    "RotationAnswer",
    "TakeGrant",
    "TakeGrantAnswer",
    "TakeRecord",
    "TakeRecordAnswer",
    "Tell",
    "TellAnswer",
    "new_record",
    "seal_by_root",
]
