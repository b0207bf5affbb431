"""Helpers that test_join_refusals.py shares with other tests."""

Disk = dict[str, bytes]

KEPT = ("mesh/pending-join/",)
"""A refused join may leave its keys here for the next attempt."""


def disk(node):
    """Return the content of keel's state and configuration files, by path."""
    found: Disk = {}
    for top in ("var/lib/keel", "etc/keel", "etc/systemd", "etc/etcd"):
        for path in sorted((node.root / top).rglob("*")):
            name = str(path.relative_to(node.root))
            if path.is_file() and not any(f"var/lib/keel/{kept}" in name for kept in KEPT):
                found[name] = path.read_bytes()
    return found
