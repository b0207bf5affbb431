"""Observes the nftables tables of other programs with their files, and the connection tracking."""

import re
from collections.abc import Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from os.path import join, normpath

from keel.mesh.doctor import nft_rules
from keel.mesh.doctor.firewall_facts import TrackedConnections
from keel.mesh.doctor.nft_rules import Table
from keel.mesh.monitoring.observing.local_status import MAX_FIREWALL_BYTES
from keel.ports import Host
from keel.ports.links import Link
from keel.results.errors import KeelError
from keel.values.record_types import replace

OWN_TABLES = ("keel", "keel-counters", "keel-fence")
MAX_NUMBER_BYTES = 32

_TABLE = re.compile(r"(?m)^[ \t]*(?:add |create )?table[ \t]+(?:(\w+)[ \t]+)?([\w./-]+)")
_INCLUDE = re.compile(r'(?m)^[ \t]*include[ \t]+"(.+?)"')


def observe(host: Host) -> list[Table]:
    files = _defining_files(host)
    return [
        replace(table, file=files.get((table.family, table.name), ""))
        for table in nft_rules.parse(host.machine.firewall_rules())
        if table.name not in OWN_TABLES
    ]


def named_links(host: Host, tables: Sequence[Table]) -> list[Link]:
    """Return the interfaces that the rules name. A host of containers has hundreds of others."""
    values = nft_rules.interface_names(tables)
    links = host.links()
    names = (
        name
        for name in links.interfaces()
        if any(nft_rules.names_interface(value, name) for value in values)
    )
    return [link for name in names if (link := links.link(name))]


def tracked_connections(host: Host) -> TrackedConnections:
    """The files exist only while the kernel has the module nf_conntrack."""
    count, limit = (
        int(host.files.read_shared(path, max_bytes=MAX_NUMBER_BYTES) or 0)
        for path in (host.paths.conntrack_count, host.paths.conntrack_max)
    )
    return TrackedConnections(count=count, limit=limit)


def _defining_files(host: Host) -> dict[tuple[str, str], str]:
    """Search /etc/nftables.conf and the files that it includes. A table's default family is ip."""
    root = host.paths.root
    files: dict[tuple[str, str], str] = {}
    paths = [host.paths.nftables_conf]
    for path in paths:  # The loop appends the included files, each of them once.
        with suppress(KeelError):
            content = host.files.read_shared(path, max_bytes=MAX_FIREWALL_BYTES) or b""
            text = content.decode("utf-8", "replace")
            for family, name in _TABLE.findall(text):
                files.setdefault((family or "ip", name), f"/{path.relative_to(root)}")
            for included in _INCLUDE.findall(text):
                pattern = root / normpath(join("/etc", included)).lstrip("/")
                names = (
                    n for n in host.files.names(pattern.parent) if fnmatchcase(n, pattern.name)
                )
                paths += [one for name in names if (one := pattern.parent / name) not in paths]
    return files
