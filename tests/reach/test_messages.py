"""What an answer to `reach` may contain."""

import pytest

from keel.formats import codec
from keel.mesh.reach.messages import MAX_PATHS, ReachAnswer
from keel.results.errors import BadValue

KEY = "a" * 64
DIRECT = {"member": KEY, "kind": "direct", "endpoint": "203.0.113.7:51820"}
RELAYED = {"member": "b" * 64, "kind": "relayed", "relay": KEY}
MANY = [{"member": f"{number:064x}", "kind": "none"} for number in range(MAX_PATHS + 1)]
NAMES = (
    "example.org",
    "example.org:0",
    "example.org:65536",
    "example.org:51820\n",
    "Example.org:1",
    "-oops.example:1",
    "a..b:1",
    "203.0.113.7:1",
    "0x7f000001:1",
    "[::1]:1",
    f"{'a.' * 127}a:1",
)


def test_an_answer_is_parsed_and_written_back_unchanged():
    body = {
        "paths": [DIRECT, RELAYED],
        "host_names": ["home.example.org:51820"],
        "can_relay": False,
    }
    assert codec.to_json(codec.from_json(ReachAnswer, body)) == body


@pytest.mark.parametrize(
    "body",
    [
        {"paths": [DIRECT, DIRECT]},
        {"paths": MANY},
        {"paths": [DIRECT | {"kind": "none"}]},
        {"paths": [DIRECT | {"relay": KEY}]},
        {"paths": [DIRECT | {"member": "b"}]},
        {"paths": [DIRECT | {"endpoint": "example.org:1"}]},
        {"host_names": [f"{name}.example:1" for name in "abcde"]},
        *({"host_names": [name]} for name in NAMES),
    ],
)
def test_a_malformed_answer_is_rejected(body):
    with pytest.raises(BadValue):
        codec.from_json(ReachAnswer, body)
