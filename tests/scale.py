"""Simulates large meshes to measure the traffic of a sync and the duration of a status.

    python -m tests.scale

Prints both as JSON for meshes of 3, 30 and 200 members. The real code merges the rosters. For the
status, one process on loopback plays all members. It sends signed answers after two round trips of
250 ms, as on a new connection.
"""

import asyncio
import json
import multiprocessing
import secrets
import socket
import statistics
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from ipaddress import IPv6Address
from multiprocessing.connection import Connection
from types import SimpleNamespace
from typing import Any

from keel.formats import codec
from keel.mesh.channel import broadcast, exchange, messages
from keel.mesh.channel.exchange import HelloAnswer, RosterAnswer, RosterRequest
from keel.mesh.channel.messages import Answered, Message, Reply
from keel.mesh.membership import dsse, roster
from keel.mesh.membership.roster import Roster
from keel.system.channel_client import HttpChannel
from keel.system.clock import SystemClock
from keel.values.types import Nonce, SigningKey
from tests.factories_mesh import Mesh, key, pair

MEMBERS = (3, 30, 200)
TRIP_SECONDS = 0.25
TIMES = 3
FOUNDER = "f"


@dataclass(frozen=True, slots=True, kw_only=True)
class Exchanged:
    """Two rosters after one exchange, and the bytes sent in both directions."""

    mine: Roster
    theirs: Roster
    sent: int
    trips: int


def names(count: int) -> list[str]:
    return [FOUNDER, *(f"m{number}" for number in range(1, count))]


def roster_of(mesh: Mesh, count: int) -> Roster:
    """Return a roster of the founder and the members that it admitted, with self records."""
    members = names(count)
    admissions = [mesh.admission(FOUNDER, name) for name in members[1:]]
    return mesh.roster(*admissions, *(mesh.said(name) for name in members))


def exchanged(mine: Roster, theirs: Roster) -> Exchanged:
    """Run one sync between two members, with messages sealed as for the channel."""
    sent, trips = 0, 0
    ask: RosterRequest | None = exchange.first_request(mine)
    while ask is not None:
        theirs = roster.merge(theirs, ask.records).roster
        answer = exchange.reply_to(theirs, ask)
        sent += len(sealed_ask(mine, ask)) + len(sealed_answer(mine, answer))
        trips += 1
        mine = roster.merge(mine, answer.records).roster
        ask = exchange.next_request(mine, answer)
    return Exchanged(mine=mine, theirs=theirs, sent=sent, trips=trips)


def sealed_ask(mine: Roster, ask: RosterRequest) -> bytes:
    message = Message(
        mesh=mine.mesh,
        sender=key(FOUNDER),
        receiver=key("m1"),
        kind=exchange.ROSTER,
        time=datetime.now(UTC),
        nonce=Nonce("ab" * 16),
        body=codec.to_json(ask),
    )
    return dsse.encode(dsse.seal(messages.MESSAGE_KIND, message, pair(FOUNDER)))


def sealed_answer(mine: Roster, answer: RosterAnswer) -> bytes:
    reply = Reply(
        mesh=mine.mesh,
        sender=key("m1"),
        receiver=key(FOUNDER),
        kind=exchange.ROSTER,
        time=datetime.now(UTC),
        request="ab" * 32,
        body=codec.to_json(answer),
    )
    return dsse.encode(dsse.seal(messages.REPLY_KIND, reply, pair("m1")))


def sync_sizes(count: int) -> dict[str, int]:
    """Measure the bytes of a sync with equal rosters, and with one more record on either side."""
    mesh = Mesh()
    held = roster_of(mesh, count)
    newer = roster.merge(held, [mesh.said("m1", counter=2)]).roster
    return {
        "nothing": exchanged(held, held).sent,
        "told": exchanged(newer, held).sent,
        "learned": exchanged(held, newer).sent,
    }


def status_seconds(count: int) -> tuple[float, float]:
    """Wall and CPU seconds of asking every other member for a signed answer, as status does."""
    ready, child = multiprocessing.Pipe()
    process = multiprocessing.Process(target=_answer_all, args=(count, child), daemon=True)
    process.start()
    port = ready.recv()
    try:
        taken = [_ask_all(count, port) for _ in range(TIMES)]
    finally:
        process.terminate()
        process.join()
    wall, cpu = (statistics.median(column) for column in zip(*taken, strict=True))
    return wall, cpu


def _ask_all(count: int, port: int) -> tuple[float, float]:
    mesh = Mesh()
    channel = HttpChannel(SystemClock(), port=port)
    host: Any = SimpleNamespace(
        channel=channel, clock=SystemClock(), nonce=lambda: Nonce(secrets.token_hex(16))
    )
    node: Any = SimpleNamespace(
        mesh=mesh.id,
        key=key(FOUNDER),
        seal=lambda kind, message: dsse.encode(dsse.seal(kind, message, pair(FOUNDER))),
        roster=mesh.empty,
    )
    asked = [_member(name, number) for number, name in enumerate(names(count)[1:])]
    begun, cpu = time.monotonic(), time.process_time()
    answers = broadcast.ping(host, node, asked)
    took = time.monotonic() - begun, time.process_time() - cpu
    silent = [one for one in answers.values() if not isinstance(one, Answered)]
    if silent:
        raise AssertionError(f"{len(silent)} did not answer: {silent[0]}")
    channel.close()
    return took


@dataclass(frozen=True)
class _Asked:
    """The fields of a member that a request needs."""

    key: SigningKey
    address: IPv6Address
    display: str


def _member(name: str, number: int) -> Any:
    return _Asked(key=key(name), address=_address(number), display=name)


def _address(number: int) -> IPv6Address:
    return IPv6Address(f"::ffff:127.0.{1 + number // 250}.{1 + number % 250}")


def _answer_all(count: int, told: Connection) -> None:
    """Plays all members except the sender, and selects one by the request's address."""
    mesh = Mesh()
    named = {_address(number): name for number, name in enumerate(names(count)[1:])}

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        size = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0])
        request = await reader.readexactly(size)
        await asyncio.sleep(2 * TRIP_SECONDS)
        name = named[IPv6Address(writer.get_extra_info("sockname")[0])]
        body = codec.to_json(HelloAnswer(digest="ab" * 16))
        reply = Reply(
            mesh=mesh.id,
            sender=key(name),
            receiver=key(FOUNDER),
            kind=exchange.HELLO,
            time=datetime.now(UTC),
            request=messages.message_hash(request),
            body=body,
        )
        raw = dsse.encode(dsse.seal(messages.REPLY_KIND, reply, pair(name)))
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % len(raw) + raw)
        await writer.drain()
        writer.close()

    async def run() -> None:
        listener = socket.create_server(
            ("::", 0), family=socket.AF_INET6, dualstack_ipv6=True, backlog=512
        )
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        server = await asyncio.start_server(serve, sock=listener)
        told.send(listener.getsockname()[1])
        await server.serve_forever()

    asyncio.run(run())


def main() -> None:
    found = {}
    for count in MEMBERS:
        wall, cpu = status_seconds(count)
        found[count] = {**sync_sizes(count), "status": round(wall, 2), "cpu": round(cpu, 2)}
    print(json.dumps(found))


if __name__ == "__main__":
    main()
