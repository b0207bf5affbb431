"""What a member could not measure, or runs in another series, is a no-go."""

from keel.mesh.etcd_form.preflight import Examined, Fitness, checks
from keel.mesh.etcdmsg.form_messages import Link, Measured
from keel.ports.local_etcd import ForeignEtcd
from keel.values.record_types import replace
from keel.values.types import Capability, Mode
from tests.cases import cases
from tests.etcdstate.make import address

GOOD = Measured(
    mode=Mode.CLOUD_ADVANCED,
    capability=Capability.ETCD,
    keel="0.1.0",
    etcd="3.5.16",
    free_bytes=1 << 30,
    mtu=1280,
    foreign=ForeignEtcd.NONE,
    sync_seconds=0.1,
)
LOSSY = Link(peer=address("b"), tried=8, answered=5, held_up=0, seconds=0.1)


@cases(
    "measured, what",
    {
        "no interface": (replace(GOOD, mtu=None), "mtu"),
        "an older series of etcd": (replace(GOOD, etcd="3.4.23"), "etcd-version"),
        "connections that failed": (replace(GOOD, links=(LOSSY,)), "loss"),
    },
)
def test_one_check_is_a_no_go(measured, what):
    results = checks(
        (
            Examined(name="a", address=address("a"), measured=measured),
            Examined(name="b", address=address("b"), measured=GOOD),
        )
    )
    assert [check.what for check in results if check.verdict is Fitness.NO_GO] == [what]
