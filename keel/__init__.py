"""keel: a private mesh of Debian servers over WireGuard, with an etcd cluster inside."""

# The version is a constant, because importlib.metadata would cost 20 ms at every start.
VERSION = "0.13.0"
BUILT = "2027-01-09T12:00:00+00:00"
"""The time when this version was packaged. A clock that shows an earlier time is wrong."""
