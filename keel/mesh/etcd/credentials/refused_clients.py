"""Lists the clients whose TLS handshake with etcd fails, for the status and for a rotation.

etcd logs each failed handshake as one line of JSON. Each member reads its own journal. A member
whose journal cannot have those lines sends no list, because an empty list would be misleading.
"""

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdstate import files
from keel.mesh.membership.records import REFUSED_CLIENTS, check_length
from keel.mesh.node.store import Node
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host, UnitState
from keel.results.errors import KeelError
from keel.values.record_types import replace
from keel.values.types import LOCALHOST

MAX_LINES = 2000  # the newest lines about failed handshakes
MAX_CLIENTS = 20  # for each member
MAX_ERROR_LENGTH = 200
JOURNAL_SECONDS = 5.0
REJECTED = "rejected connection"
"""Newer versions of etcd append "on client endpoint" or "on peer endpoint"."""
OF_PEER = f"{REJECTED} on peer endpoint"
FAILED_HANDSHAKE = f"{REJECTED}(?! on peer).*(tls:|certificate)"
"""The pattern for journalctl, so that other lines do not count towards MAX_LINES."""
UP_TO_A_WARNING = r'^\{"level":"(debug|info|warn)","ts":"[^"]*","caller":"(?!flags/|etcdmain/)'
"""The start of such a line. etcd reads its settings before it applies the log level, so the lines
of those two packages prove nothing."""
BAD_CERTIFICATE = re.compile("(?<!didn't provide a )certificate|bad record MAC")
"""A port scan shows no certificate. A client with OpenSSL that distrusts etcd causes a bad MAC."""
RECENT = timedelta(minutes=3)  # gRPC's clients retry every two minutes at the longest.
LASTING = timedelta(minutes=1)  # A program that restarts takes less time.
MIN_REFUSALS = 4  # more than a few mistyped commands


class RefusedClient(Struct, frozen=True, kw_only=True):
    """The failed handshakes from one address. `error` is etcd's reason for the `last` one."""

    address: IPv6Address
    count: int
    last: datetime
    error: str

    def __post_init__(self) -> None:
        if len(self.error) > MAX_ERROR_LENGTH or not self.error.isprintable():
            raise ValueError("the error is too long or not printable")


class RefusedAnswer(Struct, frozen=True, kw_only=True):
    """`clients` is None if the journal could not be read, or if it lacks etcd's warnings."""

    clients: tuple[RefusedClient, ...] | None = None

    def __post_init__(self) -> None:
        check_length(self.clients or (), MAX_CLIENTS, "clients")


def gather(host: Host, node: Node) -> dict[str, tuple[RefusedClient, ...] | None]:
    """Return the refused clients by member name. None means that the member sent no list."""
    others = capable_others(node)
    replies = rpc.poll(host, node, others, Ask(), REFUSED_CLIENTS, RefusedAnswer)
    answers = {member.display: replies.get(member, RefusedAnswer()) for member in others}
    answers[node.name] = read(host)
    return {name: answers[name].clients for name in sorted(answers)}


def describe_current(host: Host, node: Node) -> list[str]:
    """Describe the clients that any member's etcd is still refusing for a certificate."""
    found = {}
    for refuser, clients in gather(host, node).items():
        for client in clients or ():
            is_current = host.clock.now() - client.last < RECENT and client.count >= MIN_REFUSALS
            if is_current and BAD_CERTIFICATE.search(client.error):
                found[_describe(node, refuser, client.address)] = client.error
    return [f"{client} ({error})" for client, error in found.items()]


def _describe(node: Node, refuser: str, address: IPv6Address) -> str:
    for member in node.view.members:
        if member.address == address or (address == LOCALHOST and member.display == refuser):
            services = " or ".join(member.facts.etcd_clients)
            guess = f", probably the service {services}" if services else ""
            return f"a client on {member.display}{guess}"
    return f"a client on {address}"


def read(host: Host) -> RefusedAnswer:
    """Return the clients that this node's etcd has refused since the newest signing record."""
    record = files.load_signing_record(host)
    if record is None or not _has_warnings(host):
        return RefusedAnswer()
    refusals = _refusals(host, f"--unit={ETCD_UNIT}", since=record.time)
    return RefusedAnswer(clients=None if refusals is None else _by_address(refusals))


def ongoing(host: Host, etcd: UnitState) -> tuple[RefusedClient, ...] | None:
    """Return the clients that the running etcd keeps refusing because of a certificate.

    None means that the journal is unreadable.
    """
    if not etcd.main_pid:
        return ()
    now = host.clock.now()
    run = (f"_SYSTEMD_UNIT={ETCD_UNIT}", f"_SYSTEMD_INVOCATION_ID={etcd.invocation_id}")
    found = _refusals(host, *run, since=now - 4 * RECENT)
    if found is None:
        return None
    refusals = [one for one in found if BAD_CERTIFICATE.search(one.error)]
    first = {one.address: one.last for one in refusals}
    return tuple(
        client
        for client in _by_address(refusals)
        if now - client.last < RECENT
        and client.count >= MIN_REFUSALS
        and (client.last - first[client.address] >= LASTING or len(found) == MAX_LINES)
    )


def _refusals(host: Host, *matches: str, since: datetime) -> list[RefusedClient] | None:
    """Return the failed handshakes, the newest first. None means that the journal is unreadable."""
    argv = (
        *("journalctl", "--quiet", *matches, "--reverse", f"--lines={MAX_LINES}"),
        *(f"--since=@{int(since.timestamp())}", f"--grep={FAILED_HANDSHAKE}"),
        *("--output=json", "--output-fields=MESSAGE"),
    )
    try:
        result = host.proc.run(argv, timeout_seconds=JOURNAL_SECONDS, check=False)
    except KeelError:
        return None
    if result.returncode and result.stderr:  # The status is also 1 if no line matches.
        return None
    return list(filter(None, map(_parse, result.stdout.splitlines())))


def _by_address(refusals: Sequence[RefusedClient]) -> tuple[RefusedClient, ...]:
    clients: dict[IPv6Address, RefusedClient] = {}
    for client in refusals:
        newer = clients.get(client.address)
        clients[client.address] = replace(newer, count=newer.count + 1) if newer else client
    return tuple(clients.values())[:MAX_CLIENTS]


def is_cut_short(clients: Sequence[RefusedClient]) -> bool:
    """Whether a member's list has reached one of its limits."""
    return len(clients) >= MAX_CLIENTS or sum(client.count for client in clients) >= MAX_LINES


def _has_warnings(host: Host) -> bool:
    """Whether the journal would have a refusal of the running etcd, which is a warning.

    Every start of etcd logs warnings. None is found with a higher log level, with another format or
    destination, or if the journal has dropped all lines since that start.
    """
    unit = host.units.state(ETCD_UNIT)
    if not unit.main_pid:
        return True
    argv = (
        *("journalctl", "--quiet", f"--grep={UP_TO_A_WARNING}", "--reverse", "--lines=1"),
        *(f"_SYSTEMD_UNIT={ETCD_UNIT}", f"_SYSTEMD_INVOCATION_ID={unit.invocation_id}"),
    )
    with suppress(KeelError):  # The status is 1 if no line matches.
        return host.proc.run(argv, timeout_seconds=JOURNAL_SECONDS, check=False).returncode == 0
    return False


def _parse(line: bytes) -> RefusedClient | None:
    """Return None unless the journal entry is about a client's failed TLS handshake."""
    with suppress(ValueError, KeyError, TypeError):
        entry = json.loads(line)
        logged = json.loads(entry["MESSAGE"])
        message, error = str(logged["msg"]), str(logged["error"])
        is_client = message.startswith(REJECTED) and message != OF_PEER
        # etcd logs the same message for a connection that was merely closed.
        if is_client and ("tls:" in error or "certificate" in error):
            remote = str(logged["remote-addr"]).rpartition(":")[0].strip("[]")
            return RefusedClient(
                address=LOCALHOST if remote.startswith("127.") else IPv6Address(remote),
                count=1,
                last=datetime.fromtimestamp(int(entry["__REALTIME_TIMESTAMP"]) // 10**6, UTC),
                error="".join(filter(str.isprintable, error))[:MAX_ERROR_LENGTH],
            )
    return None
