"""`keel mesh etcd form` does not promise to add a member whose data has served before."""

from keel.mesh.etcd_form.form_plan import FormView, Peer, decide
from keel.mesh.etcdmsg import ProbeAnswer
from keel.mesh.etcdstate import Stage
from keel.values.types import Capability
from tests.etcdstate.make import F1, address
from tests.factories_mesh import key


def peer(name, stage):
    answer = ProbeAnswer(
        capability=Capability.ETCD,
        confirmed=True,
        window_open=False,
        stage=stage,
        epoch=0,
        holder_epoch=0,
        crl_number=0,
        sees_leader=False,
        formation=None if stage is Stage.IDLE else F1,
        trusts_you=True,
    )
    return Peer(name=name, key=key(name), address=address(name), capable=True, answer=answer)


def test_a_former_member_waits_for_the_operator_and_a_new_one_for_the_cluster():
    view = FormView(
        name="a",
        key=key("a"),
        address=address("a"),
        capable=True,
        change_pending=False,
        root="aa" * 32,
        trusts_a_root=True,
        established=True,
        granted=True,
        formations=frozenset({F1}),
        begun=True,
        formed=True,
        peers=(peer("b", Stage.FORMED), peer("c", Stage.IDLE)),
    )
    of_former, of_new = decide(view).waiting
    assert of_former.waiting_for == "the operator"
    assert "`keel mesh etcd recover` on b" in of_former.why
    assert of_new.waiting_for == "the cluster"
