"""keel: a private mesh of Debian servers over WireGuard, with an etcd cluster on it."""

# A constant: importlib.metadata costs 20 ms at every start.
VERSION = "0.3.0"
BUILT = "2026-12-26T03:00:00+00:00"
"""When this version was packaged. A clock that shows an earlier time is wrong."""
