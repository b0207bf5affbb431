"""Keeps the names in /etc/hosts. keel.mesh.node.hosts_block computes the content.

Invariants:
* The file is written only if keel's block is outdated, and only in place. So it may be a symbolic
  link or a bind mount, and it keeps its owner, its mode and its labels.
* A missing file is not created.
* A problem with the file stops no command and no pass. It is logged once, and becomes a warning.
* The block is written under the lock, from the state on the disk. So a pass that is still running
  after `keel mesh leave` does not write the block again.
* The registrar must not wait for that lock, so the file also has a lock of its own.
* (F1) The block has no short names on a machine whose DNS server serves the file. The server's
  clients would get a mesh address, which they cannot reach, instead of a member's LAN address.
"""

import codecs
import errno
import re
from collections.abc import Sequence
from contextlib import AbstractContextManager

from keel.mesh.membership import ipv4_addresses
from keel.mesh.node import hosts_block, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import DiskTrouble, StateCorrupt
from keel.results.outcome import Row
from keel.spec.model import Spec, Switch
from keel.values.record_types import StateRecord

MAX_BYTES = 16 << 20  # Large blocklists have a few megabytes.
GRACE_SECONDS = 150.0
"""A problem must last for two syncs. A running service sees the file as read-only once an editor
has replaced it, and the next sync has a new sandbox."""

_DNS_SERVERS = re.compile(r"(?i)(dnsmasq(@.*)?|pihole-FTL|.*adguard-?home)\.service")
_CAUSES = {
    errno.EPERM: "the file is immutable or append-only",
    errno.EROFS: "the file is mounted read-only",
}


class Problem(StateRecord, frozen=True, kw_only=True):
    text: str
    since: float  # monotonic


def maintain(host: Host, spec: Spec, node: Node) -> None:
    """Like `update`, and log a change."""
    if update(host, spec, node):
        host.console.say(f"Updated the members' names in {host.paths.hosts}.")


def update(host: Host, spec: Spec, node: Node) -> bool:
    """Bring the block up to date, and return whether the file changed. Takes the lock."""
    changed = False
    try:
        old, new = _contents(host, spec, node)
        if old != new:
            with store.locked(host), _locked(host):
                changed = _write(host, *_contents(host, spec, store.load(host)))
        if names := _misdirected_names(new, spec, node):
            problem = f"has an old address for {', '.join(names)} in a line that was edited by hand"
            raise StateCorrupt(host.paths.hosts, problem)
    except (DiskTrouble, StateCorrupt) as error:
        if spec.network.hosts_file is Switch.ON or is_outdated(host, spec, node):
            _note_problem(host, error)
            return changed
    host.files.remove(host.paths.hosts_problem)
    return changed


def write_services(host: Host, entries: Sequence[bytes]) -> None:
    """Update the services' block. With entries, this also fails if no later change would work."""
    with _locked(host):
        old = host.files.read_shared(host.paths.hosts, max_bytes=MAX_BYTES)
        if old is None:
            return
        if entries:
            _refuse_utf16(host, old)
            host.files.edit_shared(host.paths.hosts, old, old, spare=None)
        _write(host, old, hosts_block.with_services(old, entries))


def _locked(host: Host) -> AbstractContextManager[None]:
    return host.locks.hold(
        host.paths.hosts_lock, what=str(host.paths.hosts), wait_seconds=store.LOCK_WAIT_SECONDS
    )


def _refuse_utf16(host: Host, content: bytes) -> None:
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise StateCorrupt(host.paths.hosts, "is encoded in UTF-16, which no resolver reads")


def clear(host: Host) -> None:
    """Remove both blocks. The caller has stopped keel's services."""
    try:
        _write(host, *_contents(host, Spec(), None))
    except (DiskTrouble, StateCorrupt) as error:
        host.console.say(
            f"Could not remove the members' names from {host.paths.hosts}: {_cause(host, error)}"
        )
        host.console.say('hint: delete the lines from "# BEGIN keel" to "# END keel", if any')
    host.files.remove(host.paths.hosts_problem)


def is_outdated(host: Host, spec: Spec, node: Node | None) -> bool:
    """Whether `update` would change the file. Without a node, whether the file has a block."""
    try:
        old, new = _contents(host, spec, node)
    except (DiskTrouble, StateCorrupt):
        return False
    return old != new


def plan(host: Host, spec: Spec, node: Node | None) -> Row:
    """Return the step of `update`, or without a node the step of `clear`."""
    path = host.paths.hosts
    if _wanted(spec, node):
        why = f"update the members' names in {path}"
    else:
        why = f"remove the members' names from {path}"
    return is_outdated(host, spec, node), "write-hosts", str(path), why


def current_problem(host: Host, *, lasting_seconds: float = GRACE_SECONDS) -> str | None:
    """Return why the block cannot be updated, if the problem has lasted that long."""
    problem = store.load_optional(host, Problem, host.paths.hosts_problem)
    if problem is None or host.clock.monotonic() - problem.since < lasting_seconds:
        return None
    return problem.text


def _wanted(spec: Spec, node: Node | None) -> hosts_block.Addresses:
    if node is None or node.is_removed or spec.network.hosts_file is Switch.OFF:
        return {}
    return hosts_block.addresses_of(node.view)


def _ipv4_by_name(node: Node) -> hosts_block.Ipv4Addresses:
    by_key = ipv4_addresses.announced(node.mesh, node.view, node.key)
    return {member.name: by_key[member.key] for member in node.view.members if member.key in by_key}


def _misdirected_names(content: bytes, spec: Spec, node: Node) -> list[str]:
    wanted = _wanted(spec, node)
    ipv6 = hosts_block.misdirected_names(content, wanted, node.prefix)
    ipv4 = hosts_block.misdirected_ipv4_names(content, wanted, _ipv4_by_name(node), node.mesh)
    return sorted({*ipv6, *ipv4})


def _contents(host: Host, spec: Spec, node: Node | None) -> tuple[bytes, bytes]:
    """Return the file's current content and its wanted content."""
    old = host.files.read_shared(host.paths.hosts, max_bytes=MAX_BYTES)
    if old is None:
        return b"", b""  # A missing file is not created.
    wanted = _wanted(spec, node)
    if wanted:
        _refuse_utf16(host, old)
    ipv4 = _ipv4_by_name(node) if node else {}
    hostname, short = host.machine.hostname(), not (wanted and _is_served(host))
    new = hosts_block.with_block(old, wanted, hostname=hostname, ipv4=ipv4, short_names=short)
    if node and wanted and any(member.facts.services for member in node.view.members):
        return old, new
    return old, hosts_block.with_services(new, ())  # No registrar may be left to do that.


def _is_served(host: Host) -> bool:
    """An enabled service counts (F1), because at boot keel writes the file before the server runs.

    A package that was removed without its configuration leaves a dangling link.
    """
    directory = host.paths.enabled_services
    units = filter(_DNS_SERVERS.fullmatch, host.files.names(directory))
    return any(host.files.read_shared(directory / unit, max_bytes=MAX_BYTES) for unit in units)


def _write(host: Host, old: bytes, new: bytes) -> bool:
    if old == new:
        return False
    spare = None
    if hosts_block.moves_other_lines(old, new):
        spare = host.paths.hosts_spare(host.clock.now().strftime("%Y%m%dT%H%M%SZ"))
    return host.files.edit_shared(host.paths.hosts, old, new, spare=spare)


def _note_problem(host: Host, error: DiskTrouble | StateCorrupt) -> None:
    text = _cause(host, error)
    known = store.load_optional(host, Problem, host.paths.hosts_problem)
    if known is None or known.text != text:
        host.console.say(f"Could not update the members' names in {host.paths.hosts}: {text}")
        since = known.since if known else host.clock.monotonic()
        store.save_optional(host, host.paths.hosts_problem, Problem(text=text, since=since))


def _cause(host: Host, error: DiskTrouble | StateCorrupt) -> str:
    if error.path != host.paths.hosts:  # The path of a spare copy differs in every attempt.
        return f"{error.path.parent}{error.summary().removeprefix(str(error.path))}"
    if isinstance(error, StateCorrupt):
        return f"the file {error.problem}"
    return _CAUSES.get(error.error_number) or error.summary().removeprefix(f"{error.path}: ")
