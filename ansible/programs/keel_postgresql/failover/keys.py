"""Writes two of Patroni's keys directly to etcd, because Patroni's API has no conditional write."""

from __future__ import annotations

import json
from base64 import b64encode
from contextlib import suppress
from http import HTTPStatus

from keel_postgresql import patroni
from keel_postgresql.failover.rule import Position
from keel_postgresql.host import Failure, Host
from keel_postgresql.patroni import Config, Document

PREFIX = "/service/keel/"


def end_timeline(host: Host, config: Config, end: Position) -> None:
    """Keep every primary of this timeline from taking the lock again. Raises Failure.

    Such a primary needs no promotion, so no guard would stop it. Patroni compares its timeline with
    the key `history`, but writes that key only some seconds after a promotion. It then replaces
    this row, which lacks the time and the name.
    """
    rows = [row for row in patroni.history(host, config.api) if row[0] < end.timeline]
    rows.append([end.timeline, end.offset, "no recovery target specified"])
    has_lock = {"target": "VALUE", "value": _encode(config.name)}
    if not _put(host, config, "history", rows, lock=has_lock):
        raise Failure("this host has lost the lock")


def request_promotion(host: Host, config: Config) -> bool:
    """Return False if a host has the lock, because the request would depose it. Raises Failure."""
    is_vacant = {"target": "CREATE", "create_revision": 0}
    return _put(host, config, "failover", {"member": config.name}, lock=is_vacant)


def _put(host: Host, config: Config, key: str, value: object, *, lock: Document) -> bool:
    """Write the key if Patroni's lock is as described, and return whether it was."""
    put = {"key": _encode(PREFIX + key), "value": _encode(json.dumps(value))}
    transaction = {
        "compare": [{"key": _encode(f"{PREFIX}leader"), **lock}],
        "success": [{"request_put": put}],
    }
    for address in config.etcd_members:
        reply = host.etcd(address, "/v3/kv/txn", transaction, seconds=patroni.SECONDS)
        if reply.status == HTTPStatus.OK:
            with suppress(ValueError):
                return bool(json.loads(reply.body).get("succeeded"))
    raise Failure(f"etcd takes no writes at {' and '.join(config.etcd_members)}")


def _encode(text: str) -> str:
    return b64encode(text.encode()).decode()
