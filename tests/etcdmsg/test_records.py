"""The forms of etcd's messages, and records that are signed for another mesh or by another root."""

from datetime import timedelta

import pytest

from keel.formats import codec
from keel.mesh import etcdmsg
from keel.mesh.etcdmsg.verify_grants import check_record, read_reset
from keel.mesh.etcdpki.certs import fingerprint
from keel.mesh.etcdstate import Cluster, RecordState
from keel.mesh.membership import dsse
from keel.mesh.membership.records import RESET
from keel.results.errors import BadValue, Refused
from keel.values.record_types import replace
from tests.cases import cases
from tests.etcdpki.make import NOW, OTHER_MESH
from tests.etcdstate import make
from tests.raises import raises

ROOTS = (make.root().certificate,)
RECORD = make.record()


@cases("body", {"grant": make.grant(), "cluster record": RECORD})
def test_a_body_reads_back_equal_and_may_have_no_unknown_field(body):
    raw = codec.dumps(body)
    assert codec.loads(type(body), raw, max_bytes=1 << 16) == body
    with pytest.raises(BadValue, match="unknown"):
        codec.loads(type(body), b'{"unknown":1,' + raw[1:], max_bytes=1 << 16)


def test_the_codec_can_read_every_public_message():
    """For a type that it does not support, the codec raises another error."""
    kinds = [kind for kind in vars(etcdmsg).values() if hasattr(kind, "__struct_fields__")]
    assert etcdmsg.ProbeAnswer in kinds
    for kind in kinds:
        with pytest.raises(BadValue):
            codec.loads(kind, b'{"unknown":1}', max_bytes=99)


def test_a_new_record_names_its_formation_and_lives_for_an_hour():
    record = make.record(epoch=5, state=RecordState.EXISTING, names="cab")
    assert record.expires - record.issued == timedelta(hours=1)
    assert record.members == tuple(map(make.address, "abc"))
    assert record.cluster_id == make.formation().cluster_id
    assert record.token.endswith(make.F1)


def test_a_root_signs_under_its_fingerprint():
    envelope = dsse.decode(make.sealed(RECORD), max_bytes=1 << 16)
    assert [name for name, _ in dsse.root_signatures(envelope)] == [fingerprint(ROOTS[0])]


@cases(
    "changes, rule",
    {
        "the record": ({"mesh": OTHER_MESH}, "record-other-mesh"),
        "its statement": ({"holder": make.holder_statement(mesh=OTHER_MESH)}, "holder-other-mesh"),
    },
)
def test_a_cluster_record_for_another_mesh_is_refused(changes, rule):
    with raises(Refused, rule):
        check_record(
            make.sealed(replace(RECORD, **changes)),
            NOW,
            address=make.address("c"),
            roots=ROOTS,
            cluster=Cluster(),
            change_pending=False,
            current=None,
        )


@cases(
    "raw, rule",
    {
        "no envelope": (b"{}", "reset-malformed"),
        "another kind": (make.sealed(RECORD), "reset-malformed"),
        "another body": (etcdmsg.seal_by_root(RESET, RECORD, make.root()), "reset-malformed"),
        "another root": (
            etcdmsg.seal_by_root(RESET, RECORD, make.root(generation=2)),
            "reset-signature",
        ),
        "a member alone": (
            dsse.encode(dsse.seal(RESET, RECORD, make.pair("a"))),
            "reset-signature",
        ),
    },
)
def test_a_wrong_reset_record_is_refused(raw, rule):
    with raises(Refused, rule):
        read_reset(raw, ROOTS)
