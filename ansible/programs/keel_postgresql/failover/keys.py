"""Uses Patroni's keys directly in etcd, for a conditional write, and before Patroni has started."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from contextlib import suppress
from http import HTTPStatus

from keel_postgresql import patroni
from keel_postgresql.failover.rule import Position
from keel_postgresql.host import Failure, Host
from keel_postgresql.patroni import Config, Document

PREFIX = "/service/keel/"


def end_timeline(host: Host, config: Config, end: Position) -> None:
    """Keep a primary of this timeline from taking the lock again. Raises Failure.

    Such a primary needs no promotion, so no guard would stop it. Patroni compares its timeline with
    the key `history`, but writes that key only some seconds after a promotion. It then replaces
    this row, which lacks the time and the name.

    Patroni 4.0.7 has that delay, which https://github.com/patroni/patroni/pull/2787 describes.
    """
    rows = [row for row in patroni.history(host, config.api) if row[0] < end.timeline]
    rows.append([end.timeline, end.offset, "no recovery target specified"])
    # Another host's request from just before the lock would depose the new primary.
    drop_request = {"request_delete_range": {"key": _encode(f"{PREFIX}failover")}}
    if not _transact(host, config, _held_by(config.name), _put("history", rows), drop_request):
        raise Failure("this host has lost the lock")


def request_promotion(host: Host, config: Config) -> bool:
    """Return False if a host has the lock, because the request would depose it. Raises Failure."""
    is_vacant = {"target": "CREATE", "create_revision": 0}
    return _transact(host, config, is_vacant, _put("failover", {"member": config.name}))


def has_lock(host: Host, config: Config) -> bool:
    """Ask etcd, because Patroni 4.0.7 answers from its cache when it wakes. Raises Failure."""
    # With no step at all, etcd would compare without a quorum.
    read = {"request_range": {"key": _encode(f"{PREFIX}leader")}}
    return _transact(host, config, _held_by(config.name), read)


def read_settings(host: Host, address: str) -> Document | None:
    """Return None unless this member serves with a quorum. Raises Failure."""
    if (value := _read(host, address, "config")) is None:
        return None
    with suppress(ValueError):  # Patroni writes its settings again if it finds none.
        return dict(json.loads(value))
    return {}


def read_lock(host: Host, address: str) -> str:
    """Return the name of the host with the lock, or "" if none is known. Raises Failure."""
    return (_read(host, address, "leader") or b"").decode(errors="replace")


def _read(host: Host, address: str, key: str) -> bytes | None:
    """Return None without a quorum. A missing key is empty."""
    request = {"key": _encode(PREFIX + key)}
    reply = host.etcd(address, "/v3/kv/range", request, seconds=patroni.SECONDS)
    if reply.status != HTTPStatus.OK:
        return None
    try:
        found = json.loads(reply.body)
    except ValueError:
        return None  # The reply was cut off.
    with suppress(KeyError, ValueError):
        return b64decode(found["kvs"][0]["value"])
    return b""


def _held_by(name: str) -> Document:
    return {"target": "VALUE", "value": _encode(name)}


def _put(key: str, value: object) -> Document:
    return {"request_put": {"key": _encode(PREFIX + key), "value": _encode(json.dumps(value))}}


def _transact(host: Host, config: Config, lock: Document, *steps: Document) -> bool:
    """Take the steps if Patroni's lock is as described, and return whether it was."""
    transaction = {"compare": [{"key": _encode(f"{PREFIX}leader"), **lock}], "success": steps}
    for address in config.etcd_members:
        reply = host.etcd(address, "/v3/kv/txn", transaction, seconds=patroni.SECONDS)
        if reply.status == HTTPStatus.OK:
            with suppress(ValueError):
                return bool(json.loads(reply.body).get("succeeded"))
    raise Failure(f"etcd takes no writes at {' and '.join(config.etcd_members)}")


def _encode(text: str) -> str:
    return b64encode(text.encode()).decode()
