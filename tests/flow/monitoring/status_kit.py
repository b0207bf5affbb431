"""Helpers that test_status.py shares with other tests."""

from keel.cli import status as cli


def formed(world):
    world.mesh("abc")
    world.tends("abc")
    world.etcd.lead("a")
    for name in "abc":
        world.sync(name)
        world.settle()


def down(world):
    formed(world)
    cli.collect_status(world.host("a"))
    for name in "ab":
        world.net.cut(name, "c")
    world.find_paths(seconds=60)
