"""What is decided before Patroni starts.

With `use_proxies`, Patroni 4.0.7 asks only its first member of etcd for the version, and crashes if
that member is down. A member that serves therefore comes first.

Invariant: a host that was passed over receives no log of a timeline that it may have begun
separately. PostgreSQL compares only the numbers, and would overwrite the host's last segment. The
server is isolated until the repair has put its data aside.
"""

from __future__ import annotations

from keel_postgresql import patroni
from keel_postgresql.failover import hold, keys, own_log, record
from keel_postgresql.host import Failure, Host


def prepare(host: Host) -> list[str]:
    """Return the members of etcd in the order for Patroni. Raises Failure."""
    config = patroni.read_config(host)
    for address in config.etcd_members:
        if (settings := keys.read_settings(host, address)) is None:
            continue
        known = record.parse(host, settings, history=[], failsafe=())
        if known.may_share_number(config.name, own_log.timeline(host)):
            host.layout.isolation.touch()
        else:
            host.layout.isolation.unlink(missing_ok=True)
            hold.compare_before_start(host, config, keys.read_lock(host, address))
        return sorted(config.etcd_members, key=lambda one: one != address)
    raise Failure(
        f"Patroni waits, because etcd does not serve at {' or '.join(config.etcd_members)}."
        " Hint: run `keel mesh status`."
    )
