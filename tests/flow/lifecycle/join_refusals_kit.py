"""Helpers that test_join_refusals.py shares with other tests."""

Disk = dict[str, bytes]

KEPT = ("mesh/pending-join/",)
"""What a refused join may leave: keys for the next try, and messages seen."""


def disk(node):
    """Every file of keel's state and of the operator's spec."""
    found: Disk = {}
    for top in ("var/lib/keel", "etc/keel", "etc/systemd", "etc/etcd"):
        for path in sorted((node.root / top).rglob("*")):
            name = str(path.relative_to(node.root))
            if path.is_file() and not any(f"var/lib/keel/{kept}" in name for kept in KEPT):
                found[name] = path.read_bytes()
    return found
