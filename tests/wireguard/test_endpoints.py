"""Which endpoint is tried next while a member is silent."""

from keel.mesh.wireguard.endpoints import next_endpoint
from keel.types import Endpoint
from tests.cases import cases
from tests.wireguard.wgconf_kit import make_state

FIRST = Endpoint.parse("203.0.113.1:1")
SECOND = Endpoint.parse("203.0.113.2:1")
LEARNED = Endpoint.parse("203.0.113.3:1")


@cases(
    "published, current, expected",
    {
        "none is set": ((FIRST, SECOND), None, FIRST),
        "a learned one is set": ((FIRST, SECOND), LEARNED, FIRST),
        "the first is set": ((FIRST, SECOND), FIRST, SECOND),
        "the last is set": ((FIRST, SECOND), SECOND, FIRST),
        "the only one is set": ((FIRST,), FIRST, None),
        "none is published": ((), LEARNED, None),
    },
)
def test_the_published_endpoints_are_tried_in_turn(published, current, expected):
    assert next_endpoint(published, make_state(1, endpoint=current)) == expected
