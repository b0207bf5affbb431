"""The planner of `keel mesh etcd form`, with one row for each rule."""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

import pytest

from keel.mesh.etcd_form.form_plan import FormView, Peer, decide
from keel.mesh.etcdmsg import ProbeAnswer
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdstate import Stage
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import Capability, Fingerprint, FormationId, SigningKey
from tests.raises import raises

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
ROOT, OTHER_ROOT = Fingerprint("aa" * 32), Fingerprint("bb" * 32)
F1, F2 = FormationId("01" * 8), FormationId("02" * 8)


def key(letter):
    return SigningKey(f"{ord(letter):02x}" * 32)


def address(letter):
    return IPv6Address(f"fd00::{letter}")


def says(**changes):
    base = ProbeAnswer(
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
    return replace(base, **changes)  # type: ignore[arg-type]  # names are checked at run time


def peer(letter, answer=None, **changes):
    base = Peer(
        name=letter, key=key(letter), address=address(letter), capable=True, answer=answer or says()
    )
    return replace(base, **changes)  # type: ignore[arg-type]


def enrolled(letter, *, since=0, **changes):
    serial = Serial(f"{ord(letter):02x}")
    answer = says(root=ROOT, intermediate=serial, **changes)
    granted = NOW + timedelta(seconds=since)
    return peer(letter, answer, granted=frozenset({serial}), granted_since=granted)


def view(*peers, **changes):
    base = FormView(
        name="m",
        key=key("m"),
        address=address("c"),
        capable=True,
        change_pending=False,
        root=None,
        trusts_a_root=False,
        established=False,
        granted=False,
        formations=frozenset(),
        begun=False,
        formed=False,
        peers=peers or (peer("b"), peer("d")),
    )
    return replace(base, **changes)  # type: ignore[arg-type]


def signer(*peers, **changes):
    base = {"root": ROOT, "trusts_a_root": True, "established": True, "granted": True}
    return view(*peers, **(base | changes))


def silent(letter, **changes):
    return replace(peer(letter), answer=None, why="no answer in time", **changes)


FROM_NOTHING = [
    "reserve b",
    "reserve m",
    "reserve d",
    "make-root etcd root g1",
    "grant-self m",
    "enrol b",
    "enrol d",
    "give-birth m, b, d",
]

PLANS: dict[str, tuple[FormView, list[str], list[str]]] = {
    "from nothing": (view(), FROM_NOTHING, []),
    "the root is there, nobody has it": (
        signer(peer("b"), peer("d"), established=False, granted=False),
        [*FROM_NOTHING[:3], *FROM_NOTHING[4:]],
        [],
    ),
    "the root is there, one has it": (
        signer(enrolled("b"), peer("d")),
        ["enrol d", "give-birth m, b, d"],
        [],
    ),
    "all are enrolled": (signer(enrolled("b"), enrolled("d")), ["give-birth m, b, d"], []),
    "the first granted go first": (
        signer(enrolled("b", since=3), enrolled("d", since=2), enrolled("e", since=1)),
        ["give-birth m, d, e"],
        ["the addition of b to etcd"],
    ),
    "a grant was revoked": (
        signer(replace(enrolled("b"), granted_since=None), enrolled("d")),
        ["enrol b", "give-birth m, b, d"],
        [],
    ),
    "the bootstrap is under way": (
        signer(enrolled("b"), enrolled("d"), begun=True),
        [],
        ["the first start of etcd"],
    ),
    "one who cannot is left alone": (
        view(peer("b"), peer("d"), peer("e", says(capability=Capability.NONE, trusts_you=False))),
        FROM_NOTHING,
        [],
    ),
    "a silent one is left out by name": (
        view(peer("b"), peer("d"), silent("e"), without=frozenset({key("e")})),
        FROM_NOTHING,
        [],
    ),
    "formed, all are in it": (
        signer(
            enrolled("b", stage=Stage.FORMED, formation=F1),
            begun=True,
            formed=True,
            formations=frozenset({F1}),
            listed=frozenset({address("b"), address("c")}),
        ),
        [],
        [],
    ),
    "formed, a ready one is not in it, and another has no certificate": (
        signer(enrolled("b"), peer("d"), begun=True, formed=True),
        ["enrol d", "queue-learner b", "queue-learner d"],
        ["the addition of b to etcd", "the addition of d to etcd"],
    ),
    "formed, a silent one stops nobody": (
        signer(enrolled("b"), silent("d"), begun=True, formed=True),
        ["queue-learner b"],
        ["the addition of b to etcd"],
    ),
    "formed, no trust is needed of whoever has its certificate": (
        signer(enrolled("b", trusts_you=False), begun=True, formed=True),
        ["queue-learner b"],
        ["the addition of b to etcd"],
    ),
    "formed, whose data has served gets in no line": (
        signer(enrolled("b", stage=Stage.FORMED, formation=F1), formed=True, formations={F1}),
        [],
        ["the addition of b to etcd"],
    ),
}


@pytest.mark.parametrize("row", PLANS)
def test_the_plan_has_the_remaining_steps_and_waits(row):
    seen, wanted, waiting = PLANS[row]
    plan = decide(seen)
    assert [f"{step.action} {step.subject}" for step in plan.steps] == wanted
    assert [item.what for item in plan.waiting] == waiting


THIRD = peer("d")
REFUSALS: dict[str, tuple[FormView, str, tuple[str, ...]]] = {
    "this node cannot": (view(capable=False), "form-not-capable", ("keel-overlay-etcd",)),
    "a window here": (view(change_pending=True), "form-window", ("this node",)),
    "a window there": (
        view(peer("b", says(window_open=True)), THIRD),
        "form-window",
        ("a network change on b ",),
    ),
    "another holds the root": (
        view(other_signer="b"),
        "form-not-the-holder",
        ("`keel mesh etcd form` on b",),
    ),
    "without itself": (view(without=frozenset({key("m")})), "form-without-self", ()),
    "without one who answers": (
        view(without=frozenset({key("d")})),
        "form-without-answers",
        ("cannot leave out d:",),
    ),
    "a silent one": (
        view(peer("b"), peer("f"), silent("d")),
        "form-silent",
        ("could not check d (no answer in time)", "--without d"),
    ),
    "a second silent one": (
        view(peer("b"), peer("f"), silent("d"), silent("e"), without=frozenset({key("d")})),
        "form-silent",
        ("--without d --without e",),
    ),
    "a silent one that never said": (
        view(peer("b"), THIRD, silent("e", capable=False, has_self_record=False)),
        "form-silent",
        ("--without e",),
    ),
    "another cluster": (
        view(peer("b", says(stage=Stage.FORMED, formation=F2)), THIRD, formations=frozenset({F1})),
        "form-other-cluster",
        ("cluster that this node does not know includes b ",),
    ),
    "another root there": (
        signer(peer("b", says(root=OTHER_ROOT)), enrolled("d")),
        "form-other-root",
        ("cannot sign with is already trusted on b ",),
    ),
    "a root here that it does not hold": (
        view(trusts_a_root=True),
        "form-other-root",
        ("cannot sign with is already trusted on this node",),
    ),
    "another root won": (
        signer(peer("b", says(root=OTHER_ROOT)), THIRD, established=False),
        "form-lost",
        ("another node has already created an etcd root, which is trusted on b ",),
    ),
    "another identity": (
        signer(peer("b", says(root=ROOT, intermediate=Serial("ff"))), THIRD),
        "form-other-identity",
        ("no record of issuing the intermediate certificate of b ",),
    ),
    "not a trust root": (
        view(peer("b", says(trusts_you=False)), peer("d", says(trusts_you=False))),
        "form-not-trusted",
        ("`keel mesh trust add --root m` on b, d,",),
    ),
    "not a trust root of a ready one outside": (
        signer(peer("b", says(trusts_you=False)), formed=True),
        "form-not-trusted",
        ("is not a trust root of b ", "`keel mesh trust add --root m` on b,"),
    ),
    "reserved for another": (
        view(reserved_for="b"),
        "form-reserved",
        ("b is already forming the cluster with this node",),
    ),
    "too few": (view(peer("b")), "form-too-few", ("2 of the 3", "m, b")),
    "too few without the silent one": (
        view(peer("b"), silent("d"), without=frozenset({key("d")})),
        "form-too-few",
        ("Not ready: d",),
    ),
}


@pytest.mark.parametrize("row", REFUSALS)
def test_each_refusal_has_its_own_reason(row):
    seen, rule, words = REFUSALS[row]
    with raises(Refused, rule) as refused:
        decide(seen)
    text = f"{refused.value.summary()} {refused.value.remedy()}"
    assert [word for word in words if word not in text] == []


def test_leaving_a_member_out_is_not_offered_if_too_few_would_remain():
    with raises(Refused, "form-silent") as refused:
        decide(view(peer("b"), silent("d")))
    assert "shows d as up" in refused.value.remedy()
    assert "--without" not in refused.value.remedy()
