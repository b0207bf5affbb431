"""Messages about etcd between members. Other programs import these names."""

from keel.mesh.etcdmsg.clustermessages import (
    PROBE as PROBE,
    PROBE_SECONDS as PROBE_SECONDS,
    Ask as Ask,
    AskPlace as AskPlace,
    AskReplace as AskReplace,
    Enroll as Enroll,
    EnrollAnswer as EnrollAnswer,
    GiveUp as GiveUp,
    GiveUpAnswer as GiveUpAnswer,
    PlaceAnswer as PlaceAnswer,
    Probe as Probe,
    ProbeAnswer as ProbeAnswer,
    ReplaceAnswer as ReplaceAnswer,
    RestartAnswer as RestartAnswer,
    Revoke as Revoke,
    RevokeAnswer as RevokeAnswer,
    RotationAnswer as RotationAnswer,
    TakeGrant as TakeGrant,
    TakeGrantAnswer as TakeGrantAnswer,
    TakeRecord as TakeRecord,
    TakeRecordAnswer as TakeRecordAnswer,
    Tell as Tell,
    TellAnswer as TellAnswer,
)
from keel.mesh.etcdmsg.signedrecords import (
    KIND_CLUSTER as KIND_CLUSTER,
    KIND_ENROLMENT as KIND_ENROLMENT,
    KIND_GIVEN_UP as KIND_GIVEN_UP,
    KIND_REVOCATION as KIND_REVOCATION,
    MAX_RECORD_BYTES as MAX_RECORD_BYTES,
    ClusterRecord as ClusterRecord,
    Enrolment as Enrolment,
    GivenUp as GivenUp,
    Grant as Grant,
    Revocation as Revocation,
    new_record as new_record,
    seal_by_root as seal_by_root,
)
from keel.mesh.etcdstate import RecordState as RecordState
from keel.mesh.etcdstate.bootstraps import RECORD_LIFE as RECORD_LIFE, BootstrapAttempt

Formation = BootstrapAttempt  # the public name of what new_record takes
