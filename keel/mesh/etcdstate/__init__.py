"""The state in /var/lib/keel/etcd. Other programs import these names."""

from collections.abc import Mapping

from keel.mesh.etcdstate.clusterstage import (
    Cluster as Cluster,
    Lived as Lived,
    Marker as Marker,
    RecordState as RecordState,
    Stage as Stage,
    give_up as give_up,
    is_behind as is_behind,
    mark_formed as mark_formed,
    marker_for as marker_for,
    matches as matches,
    start as start,
    state_older as state_older,
)
from keel.mesh.etcdstate.pending import (
    Failure as Failure,
    Failures as Failures,
    Queue as Queue,
    Queued as Queued,
    Reservation as Reservation,
    Reset as Reset,
    Restored as Restored,
    Wanted as Wanted,
    dequeue as dequeue,
    enqueue as enqueue,
    entry_of as entry_of,
    fail as fail,
    give_reasons as give_reasons,
    mend as mend,
    tried as tried,
)

Extra = Mapping[str, object]
"""The type of each record's `extra`: the fields that a newer release wrote."""
