"""Tells the playbook, before its first change, whether the database can get a primary by itself.

Standard input has JSON. `listing` is etcdctl's JSON with Patroni's keys, or is empty if they are
unknown. `has_data` says for each host of this playbook run whether it has the database.
`with_old_data` names the hosts on which a repair has put aside data that may have more commits.

Patroni may be stopped on any of the hosts, so this program asks no server.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import Any

from keel_postgresql.failover import record, rule
from keel_postgresql.failover.keys import PREFIX
from keel_postgresql.host import Host

WITHOUT_DATA = "uninitialized"


def stranded(
    host: Host, listing: str, has_data: Mapping[str, bool], with_old_data: Sequence[str] = ()
) -> list[str]:
    """Return the hosts of the run that have the database, if no host will be promoted."""
    if not listing:
        return []
    keys = {
        _decode(pair["key"]).removeprefix(PREFIX): _decode(pair.get("value", ""))
        for pair in json.loads(listing).get("kvs", ())
    }
    if not keys and record.consent(host).exists():  # A restore was interrupted.
        return []

    def value(key: str) -> Any:
        return json.loads(keys.get(key) or "{}")

    members = {key.partition("/")[2]: value(key) for key in keys if key.startswith("members/")}
    survivors = {name for name, found in has_data.items() if found}
    registered = {name for name, member in members.items() if member.get("role") != WITHOUT_DATA}
    available = survivors | (registered - set(has_data))
    # A host that has the lock may still wait for its promotion.
    leader = keys.get("leader", "")
    if leader in available and members.get(leader, {}).get("role") != "replica":
        return []
    known = record.parse(
        host, value("config"), history=value("history") or [], failsafe=value("failsafe")
    )
    timelines = {name: members.get(name, {}).get("timeline") for name in available}
    try:
        known.foresee(timelines, with_old_data=with_old_data)
    except rule.Impasse:
        return sorted(survivors)
    return []


def _decode(text: str) -> str:
    return b64decode(text).decode()


def main(host: Host, _arguments: Sequence[str]) -> int:
    request = json.loads(host.read_input())
    host.say(json.dumps(stranded(host, **request)))
    return 0
