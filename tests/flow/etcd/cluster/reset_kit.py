"""Runs `keel mesh etcd reset` on a simulated node."""

from keel.cli.etcd import reset as cli_reset

RESET_DONE = (
    "Reset the cluster. etcd is serving again with 1 key, and this node is its only member."
)


def reset(world, *dead, at="a"):
    """Reset the cluster, and return the first line of the output."""
    return cli_reset.reset.run(world.host(at), dead=dead, dry_run=False).text.splitlines()[0]
