"""The only client of Patroni's API, and what this host's configuration of Patroni says."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from .host import Failure, Host
from .layout import CONFIG

PATRONICTL = f"patronictl -c {CONFIG}"
PORT = 8008
SECONDS = 8
ORDER_SECONDS = 40
"""Patroni answers an order for a failover only when that failover has ended."""

Document = dict[str, Any]
History = list[list[Any]]
"""Each row begins with a timeline that has ended."""


@dataclass(frozen=True, kw_only=True)
class Account:
    user: str
    password: str = field(repr=False)


@dataclass(frozen=True, kw_only=True)
class Config:
    name: str
    api: str
    """This host's API, as HOST:PORT."""
    api_account: Account
    superuser: Account
    replicator: Account
    etcd_members: tuple[str, ...]
    """Each as HOST:PORT."""
    has_archive: bool
    """Whether a standby can read the backups' archive."""

    @property
    def address(self) -> str:
        """This host's address in the mesh."""
        return self.api.rpartition(":")[0].strip("[]")


@dataclass(frozen=True, kw_only=True)
class Member:
    """A host whose Patroni is registered in etcd."""

    name: str
    address: str
    role: str
    """`leader` means only that the host has the lock. Its server may not be promoted yet."""
    state: str


def read_config(host: Host) -> Config:
    """Raises Failure. The cause is left out, because it may quote a password."""
    try:
        return _parse_config(host.read_yaml(host.layout.config))
    except (KeyError, TypeError, ValueError):
        raise Failure(
            f"{CONFIG} is empty or damaged. Hint: run the playbook `postgresql`."
        ) from None


def _parse_config(found: Document) -> Config:
    def account(section: Document) -> Account:
        return Account(user=section["username"], password=section["password"])

    accounts = found["postgresql"]["authentication"]
    return Config(
        name=found["name"],
        api=found["restapi"]["connect_address"],
        api_account=account(found["restapi"]["authentication"]),
        superuser=account(accounts["superuser"]),
        replicator=account(accounts["replication"]),
        etcd_members=tuple(found.get("etcd3", {}).get("hosts", ())),
        has_archive="archive_command" in found["postgresql"].get("parameters", {}),
    )


def api_of(address: str) -> str:
    return f"[{address}]:{PORT}" if ":" in address else f"{address}:{PORT}"


def document(host: Host, api: str, path: str, *, seconds: float = SECONDS) -> Document:
    """Return a document of Patroni, or {} if Patroni denies it or does not respond."""
    reply = host.patroni(api, "GET", path, seconds=seconds)
    # GET /patroni has the status 200 in every state of the server.
    if reply.status == HTTPStatus.OK:
        with suppress(ValueError):
            found = json.loads(reply.body)
            return found if isinstance(found, dict) else {}
    return {}


def history(host: Host, api: str) -> History:
    """Raises Failure."""
    reply = host.patroni(api, "GET", "/history", seconds=SECONDS)
    if reply.status == HTTPStatus.OK:
        with suppress(ValueError):
            return list(json.loads(reply.body))
    raise Failure("Patroni's history in etcd cannot be read")


def has_lock(host: Host, api: str, *, seconds: float = SECONDS) -> bool:
    """Return whether that Patroni has the lock. Its server may not be promoted yet."""
    return host.patroni(api, "GET", "/primary", seconds=seconds).status == HTTPStatus.OK


def members(host: Host, config: Config) -> list[Member]:
    """Return the members, or none if this host's Patroni cannot read etcd."""
    return [
        Member(name=one["name"], address=one.get("host", ""), role=one["role"], state=one["state"])
        for one in document(host, config.api, "/cluster").get("members", [])
    ]


def leader_among(members: Iterable[Member]) -> str | None:
    return next((one.name for one in members if one.role == "leader"), None)


def order(host: Host, config: Config, method: str, path: str, body: Document | None = None) -> None:
    """Give this host's Patroni an order. Raises Failure with its objection."""
    account = f"{config.api_account.user}:{config.api_account.password}"
    reply = host.patroni(
        config.api, method, path, body=body, account=account, seconds=ORDER_SECONDS
    )
    if reply.status == HTTPStatus.OK:
        return
    if reply.status == 0:
        raise Failure("Patroni does not respond")
    if reply.body and not reply.body.startswith("<"):
        raise Failure(reply.body.strip())
    raise Failure(f"Patroni responds with the status {reply.status}")
