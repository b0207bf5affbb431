"""A mesh with two members at home, whose timers run as they do on real machines."""

import json

from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.monitoring.alerting_kit import CHANNELS, HOOK
from tests.flow.monitoring.test_sites import join_at_home, three_sites

PAGER = "/usr/bin/tell"


@arranged
def two_at_home(scratch):
    """a and b are public voters. c votes at home, and d runs no etcd there."""
    world = three_sites(scratch)
    join_at_home(world, "d", "--no-etcd")
    for node in world.net.nodes.values():
        node.paths.spec.write_text(node.paths.spec.read_text() + CHANNELS)
    world.timers(seconds=300)
    minutes(world, 1)
    return world


def minutes(world, count):
    """Run each sync once a minute, and each tend every five minutes."""
    clock = world.net.clock
    end = clock.monotonic() + 60 * count
    while (start := clock.monotonic()) < end:
        running = [name for name, node in world.net.nodes.items() if node.alive]
        if start // 60 % 5 == 0:
            world.timers(*running, seconds=0)
        else:
            for name in running:
                world.sync(name)
                world.settle()
        world.find_paths(seconds=10)
        clock.sleep(start + 60 - clock.monotonic())


def cut_home(world):
    """The webhook is on the internet, while the command works without it."""
    world.net.partition("ab", "cd")
    for name in "cd":
        world.net.nodes[name].alerts.deaf.add(HOOK)


def heal_home(world):
    world.net.heal()
    for name in "cd":
        world.net.nodes[name].alerts.deaf.clear()


def messages(world, name, channel=HOOK):
    return [json.loads(what) for who, what in world.net.nodes[name].alerts.taken if who == channel]


def events(world, name, channel=HOOK):
    """Return the kinds of event in each message."""
    found = messages(world, name, channel)
    return [" ".join(sorted({one["event"] for one in each["alerts"]})) for each in found]


def shown(world, name, line="mesh status"):
    return " ".join(typed(world, name, line)[1].split())
