"""The record of the last promotion, and the operator's consent to the next one.

The record is a part of Patroni's settings in etcd, which Patroni stores and ignores. Patroni's own
key `history` is written only some seconds after a promotion.
"""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path

from keel_postgresql import patroni
from keel_postgresql.failover.rule import Promotion
from keel_postgresql.host import Failure, Host
from keel_postgresql.patroni import Config

KEY = "keel_promotion"


def read(host: Host, config: Config) -> Promotion | None:
    """Raises Failure."""
    settings = patroni.document(host, config.api, "/config")
    if not settings:
        raise Failure("Patroni's settings in etcd cannot be read")
    match settings.get(KEY):
        case {"name": str(name), "timeline": int(timeline)}:
            return Promotion(name=name, timeline=timeline)
        case _:
            return None


def write(host: Host, config: Config, promotion: Promotion) -> None:
    """Raises Failure."""
    if objection := patroni.order(host, config, "PATCH", "/config", {KEY: asdict(promotion)}):
        raise Failure(f"the promotion cannot be recorded in etcd: {objection}")


def consent(host: Host) -> Path:
    """Return the file with which this host is promoted once, although it may lack commits."""
    return host.layout.data.with_suffix(".promote")
