"""keel: a private mesh of Debian servers over WireGuard, with an etcd cluster inside."""

# The version is a constant, because importlib.metadata would cost 20 ms at every start.
VERSION = "0.12.0"
BUILT = "2027-01-05T21:00:00+00:00"
"""The time when this version was packaged. A clock that shows an earlier time is wrong."""
