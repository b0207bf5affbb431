from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

import pytest

from keel.mesh.etcd.local import plan as local_plan
from keel.mesh.reconcile import diff
from keel.mesh.reconcile.diff import Action, NodeView, decide, differences, etcd_differences
from keel.places.unit_names import ENABLED_UNITS
from keel.ports import UnitState, WgBackend, WgDevice, WgPeerState
from keel.results.outcome import Plan, Step
from keel.spec.model import Network, Spec, TcpBound
from keel.values.record_types import replace
from keel.values.types import Capability, WgKey
from tests.cases import cases

ADDRESS = IPv6Address("fd12:3456:789a::1")
RUNS = UnitState(active="active", sub="running", main_pid=1, invocation_id="", enabled="enabled")
SPEC = Spec()


def make_peer(*, keepalive=10, preshared=False):
    return WgPeerState(
        key=WgKey("k" * 44),
        endpoint=None,
        allowed=(),
        latest_handshake=None,
        received_bytes=0,
        keepalive_seconds=keepalive,
        has_preshared=preshared,
    )


DEVICE = WgDevice(
    name="keel0",
    key=WgKey("k" * 44),
    port=51820,
    backend=WgBackend.KERNEL,
    mtu=1280,
    addresses=(ADDRESS,),
    peers=(make_peer(),),
)
AS_WANTED = NodeView(
    address=ADDRESS,
    device=DEVICE,
    tcp_bound="tcp_retries2=5",
    capability=Capability.ETCD,
    units=dict.fromkeys(ENABLED_UNITS, RUNS),
    channel_drop_in=f"[Socket]\nListenStream=\nListenStream=[{ADDRESS}]:4780\n".encode(),
)
HOST = replace(SPEC, network=replace(Network(), tcp_bound=TcpBound.HOST))


def test_a_node_that_matches_the_spec_has_no_differences():
    assert differences(SPEC, AS_WANTED) == ()
    assert not decide(SPEC, AS_WANTED)


CASES: dict[str, tuple[Spec, NodeView, str, tuple[str, str], Action]] = {
    "mtu": (
        SPEC,
        replace(AS_WANTED, device=replace(DEVICE, mtu=1420)),
        "wireguard.mtu",
        ("1420", "1280"),
        Action.RAISE,
    ),
    "no-address": (
        SPEC,
        replace(AS_WANTED, device=replace(DEVICE, addresses=())),
        "wireguard.address",
        ("-", ADDRESS.compressed),
        Action.RAISE,
    ),
    "keepalive-of-one-peer": (
        SPEC,
        replace(AS_WANTED, device=replace(DEVICE, peers=(make_peer(), make_peer(keepalive=25)))),
        "wireguard.keepalive",
        ("10 25", "10"),
        Action.RAISE,
    ),
    "tcp-not-bound": (
        HOST,
        replace(AS_WANTED, tcp_bound="off"),
        "tcp_bound",
        ("off", "on"),
        Action.BOUND_TCP,
    ),
    "channel-elsewhere": (
        SPEC,
        replace(AS_WANTED, channel_drop_in=b"[Socket]\nListenStream=4780\n"),
        "channel.listen",
        ("4780", f"[{ADDRESS}]:4780"),
        Action.WRITE_CHANNEL,
    ),
    "unit-stopped": (
        SPEC,
        replace(
            AS_WANTED,
            units={**AS_WANTED.units, "keel-mesh-sync.timer": replace(RUNS, active="inactive")},
        ),
        "unit.keel-mesh-sync.timer",
        ("enabled, inactive", "enabled, active"),
        Action.ENABLE,
    ),
}


@pytest.mark.parametrize(("spec", "view", "name", "texts", "action"), CASES.values(), ids=CASES)
def test_one_difference_is_one_step(spec, view, name, texts, action):
    (found,) = differences(spec, view)
    assert (found.name, (found.now, found.wanted)) == (name, texts)
    (step,) = decide(spec, view).steps
    assert step.action == action


def test_a_missing_interface_needs_all_its_settings_applied():
    found = decide(SPEC, replace(AS_WANTED, device=None))
    assert {step.action for step in found.steps} == {Action.RAISE}
    assert {step.subject for step in found.steps} == {
        "wireguard.interface",
        "wireguard.port",
        "wireguard.mtu",
        "wireguard.address",
    }


def test_an_invites_temporary_peer_needs_no_keepalive():
    peers = (make_peer(), make_peer(keepalive=0, preshared=True))
    assert not differences(SPEC, replace(AS_WANTED, device=replace(DEVICE, peers=peers)))


def test_a_node_that_cannot_run_etcd_leaves_tcp_alone():
    view = replace(AS_WANTED, capability=Capability.NONE)
    assert not differences(HOST, view)
    assert not differences(HOST, replace(view, tcp_bound="off"))


def test_tcp_settings_are_left_alone_unless_the_spec_asks_for_a_bound():
    for found in ("off", "tcp_retries2=5"):
        assert not differences(SPEC, replace(AS_WANTED, tcp_bound=found))


def test_the_channel_is_configured_before_the_units_that_need_it():
    units = dict.fromkeys(ENABLED_UNITS, replace(RUNS, active="inactive"))
    nothing = replace(AS_WANTED, device=None, tcp_bound="off", units=units, channel_drop_in=None)
    order = list(dict.fromkeys(step.action for step in decide(HOST, nothing).steps))
    assert order == [Action.WRITE_CHANNEL, Action.RAISE, Action.BOUND_TCP, Action.ENABLE]


NOW = datetime(2026, 1, 1, tzinfo=UTC)


@cases(
    "failures, left, drift",
    {
        "a week is left": ((), timedelta(days=7), None),
        "less": ((), timedelta(days=7, seconds=-1), "the member certificate"),
        "a failure": (("it failed",), timedelta(days=20), "it failed"),
    },
)
def test_certificates_differ_when_they_expire_soon_or_fail_to_renew(failures, left, drift):
    found = diff.certificate_differences(failures, {"member": NOW + left}, NOW)
    assert [one.name for one in found] == ([] if drift is None else ["etcd.certificates"])
    assert all(str(drift) in one.now for one in found)


def test_every_step_of_the_local_etcd_plan_is_shown_as_a_difference():
    steps = tuple(Step(action=one, subject="there", why="so it is") for one in local_plan.Action)
    found = list(etcd_differences(Plan(steps=steps)))
    assert [one.now for one in found] == [diff.ETCD_NOW[step.action] for step in steps]
    assert sorted(one.name for one in found) == [
        "etcd.cluster",
        "etcd.data",
        "etcd.files",
        "etcd.leaves",
        "etcd.marker",
        "etcd.service",
        "etcd.stray",
        "etcd.unit",
        "overlays.etcd",
    ]
