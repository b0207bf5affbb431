"""Helpers that test_reset.py shares with other tests."""

from keel.cli.etcd import reset as cli_reset


def reset(world, *dead, at="a"):
    return cli_reset.reset.run(world.host(at), dead=dead, dry_run=False).text
