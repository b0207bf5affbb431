"""`make screenshot` writes docs/page.png, which shows a simulated mesh of five members."""

import sys
import tempfile
from itertools import combinations
from pathlib import Path

from tests.flow.commands import typed
from tests.flow.world import World
from tests.page.chromium import chromium
from tests.page.pages_kit import page_of

SEEN_FROM = "home"
ONE_WAY_SECONDS = {"berlin": 0.004, "home": 0.005, "office": 0.008, "oslo": 0.011, "tokyo": 0.117}
BEHIND_NAT = ("home", "office")
HEIGHT = 672  # Down to the end of the drawing.


def five_members(scratch):
    """Return a healthy mesh with a relayed pair, a recovery key, and a copy of a snapshot."""
    world = World(scratch)
    first, *others = ONE_WAY_SECONDS
    world.node(first)
    world.create(first)
    for name in others:
        world.node(name, nat="random" if name in BEHIND_NAT else None)
        world.admit(name, first)
        world.timers(seconds=0)
        world.find_paths(seconds=60)
    world.timers(rounds=4)
    world.rest(*ONE_WAY_SECONDS)
    with world.host(SEEN_FROM).paths.spec.open("a") as spec:
        spec.write("backup: {copies: [{type: command, argv: [/usr/bin/rclone, rcat]}]}\n")
    assert typed(world, SEEN_FROM, "mesh etcd backup now")[0] == 0
    for one, other in combinations(ONE_WAY_SECONDS, 2):
        world.net.delay(one, other, ONE_WAY_SECONDS[one] + ONE_WAY_SECONDS[other])
    via_first = sum(ONE_WAY_SECONDS[name] + ONE_WAY_SECONDS[first] for name in BEHIND_NAT)
    world.net.delay(*BEHIND_NAT, via_first)
    world.find_paths(seconds=60)
    return world


def main(target):
    with tempfile.TemporaryDirectory() as scratch, chromium() as tab:
        file = Path(scratch, "page.html")
        file.write_bytes(page_of(five_members(Path(scratch)), SEEN_FROM).html)
        tab.open(file.as_uri())
        Path(target).write_bytes(tab.screenshot(HEIGHT))


if __name__ == "__main__":
    main(*sys.argv[1:])
