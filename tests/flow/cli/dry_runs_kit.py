"""Helpers that test_dry_runs.py shares with other tests."""


def disks(world):
    return {
        path: path.read_bytes()
        for node in world.net.nodes.values()
        for path in node.root.rglob("*")
        if path.is_file()
    }
