"""Parses the records in the bucket `key` of etcd's database."""

from keel.mesh.etcd.backup import protobuf
from keel.ports.etcd import StoredKey
from keel.system import boltdb

REVISION_BYTES = 17
"""The size of an entry's key. A deletion's key has one more byte."""
KEY, MOD_REVISION, VERSION, VALUE, LEASE = 1, 3, 4, 5, 6  # the fields of mvccpb.KeyValue


def revision(raw: bytes) -> int:
    """Parse an entry's key, or a value of the same form."""
    return int.from_bytes(raw[:8])


def is_deletion(entry: boltdb.Entry) -> bool:
    return len(entry.key) > REVISION_BYTES


def stored_key(raw: bytes) -> StoredKey:
    """Raises ValueError for an invalid record."""
    fields = dict(protobuf.fields(raw))
    key, value = fields.get(KEY), fields.get(VALUE, b"")
    match key, value, *(fields.get(number, 0) for number in (LEASE, MOD_REVISION, VERSION)):
        case bytes(key), bytes(value), int(lease), int(revision), int(version) if key:
            return StoredKey(
                key=key, value=value, lease=signed(lease), mod_revision=revision, version=version
            )
    raise ValueError("a key's record is invalid")


def signed(number: int) -> int:
    """A lease's ID is an int64, and a client may choose a negative ID."""
    return (number + (1 << 63)) % (1 << 64) - (1 << 63)
