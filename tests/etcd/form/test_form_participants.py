"""Which members count for `keel mesh etcd form`, and which do not."""

from keel.mesh.etcd_form.form_plan import Action, FormView, Peer, decide
from keel.mesh.etcdmsg import ProbeAnswer
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdstate import Stage
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import Capability, Fingerprint
from tests.cases import cases
from tests.etcdpki.make import NOW
from tests.etcdstate.make import address, key
from tests.raises import raises

ROOT = Fingerprint("aa" * 32)
READY = ProbeAnswer(
    capability=Capability.ETCD,
    confirmed=True,
    window_open=False,
    stage=Stage.IDLE,
    epoch=0,
    holder_epoch=0,
    crl_number=0,
    sees_leader=False,
    trusts_you=True,
)


def peer(name, **answer):
    reply = replace(READY, **answer)
    return Peer(name=name, key=key(name), address=address(name), capable=True, answer=reply)


def enrolled(name, **answer):
    serial = Serial(f"{ord(name):02x}")
    member = peer(name, root=ROOT, intermediate=serial, **answer)
    return replace(member, granted=frozenset({serial}), granted_since=NOW)


def without_etcd(name, **answer):
    return replace(peer(name, capability=Capability.NONE, **answer), capable=False)


def without_root(*peers):
    return FormView(
        name="a",
        key=key("a"),
        address=address("a"),
        capable=True,
        change_pending=False,
        root=None,
        trusts_a_root=False,
        established=False,
        granted=False,
        formations=frozenset(),
        begun=False,
        formed=False,
        peers=peers,
    )


def signer(*peers, **changes):
    view = without_root(*peers)
    return replace(view, root=ROOT, trusts_a_root=True, established=True, granted=True, **changes)


@cases(
    "bystander",
    {
        "answers": without_etcd("d"),
        "silent": replace(without_etcd("d"), answer=None),
        "changes its network": without_etcd("d", window_open=True),
    },
)
def test_a_member_without_etcd_changes_no_plan(bystander):
    ready = (peer("b"), peer("c"))
    assert decide(without_root(*ready, bystander)) == decide(without_root(*ready))
    assert decide(signer(*ready, bystander, formed=True)) == decide(signer(*ready, formed=True))


def test_enrolled_members_bootstrap_before_one_that_is_not():
    plan = decide(signer(peer("b"), enrolled("c"), enrolled("d")))
    steps = [(step.action, step.subject) for step in plan.steps]
    assert steps == [(Action.ENROL, "b"), (Action.BOOTSTRAP, "a, c, d")]


def test_a_queued_member_is_not_queued_again():
    plan = decide(signer(enrolled("b"), formed=True, queued=frozenset({key("b")})))
    assert (plan.steps, len(plan.waiting)) == ((), 1)


@cases(
    "view, rule",
    {
        "a member has a root, and this node has none": (
            without_root(peer("b", root=ROOT), peer("c")),
            "form-other-root",
        ),
        "an enrolled member withdrew its trust": (
            signer(enrolled("b", trusts_you=False), enrolled("c")),
            "form-not-trusted",
        ),
        "the third member has no etcd": (
            without_root(peer("b"), without_etcd("c")),
            "form-too-few",
        ),
    },
)
def test_a_form_is_refused(view, rule):
    with raises(Refused, rule):
        decide(view)
