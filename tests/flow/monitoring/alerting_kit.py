"""Helpers that test_alerting.py shares with other tests."""

from keel.formats import codec
from keel.mesh.etcdstate import Marker
from keel.values.types import FormationId
from tests.flow.arranged import arranged
from tests.flow.world import World

HOOK = "https://hooks.example/s3cret"
CHANNELS = (
    f"monitor: {{channels: [{{type: webhook, url: '{HOOK}'}}, {{type: mail, to: root@localhost}},"
    " {type: command, argv: [/usr/bin/tell, x]}]}\n"
)


@arranged
def two_with_alert_channels(scratch):
    made = World(scratch)
    made.mesh("ab")
    for name in "ab":
        made.timers(name)
    spec = made.net.nodes["a"].paths.spec
    spec.write_text(spec.read_text() + CHANNELS)
    return made


def break_start(world):
    """Make etcd's start fail, with a marker file from a cluster that keel does not know."""
    place = world.host("a").paths.etcd_marker
    place.parent.mkdir(parents=True, exist_ok=True)
    place.write_bytes(codec.dumps(Marker(formation=FormationId("0" * 16), attempt=1)))
    return place
