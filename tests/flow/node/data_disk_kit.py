"""Puts the directories of a simulated node on a data disk."""

from contextlib import contextmanager

STATE, DATA = "keel", "keel-etcd"


def link_to_disk(world, name, directories=(STATE, DATA)):
    root = world.net.nodes[name].root
    (root / "disk").mkdir()
    for directory in directories:
        link = root / "var/lib" / directory
        link.mkdir(parents=True, exist_ok=True)
        link.parent.chmod(0o755)
        link.symlink_to(link.rename(root / "disk" / directory))


@contextmanager
def unmounted(world, name):
    """The mount point must stay empty."""
    disk = world.net.nodes[name].root / "disk"
    away = disk.rename(disk.with_name("unmounted"))
    disk.mkdir()
    yield
    disk.rmdir()
    away.rename(disk)
