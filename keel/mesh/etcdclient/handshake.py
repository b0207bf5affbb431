"""Reads from a TLS 1.3 handshake which CAs the server accepts.

Only the handshake shows which roots a running etcd has loaded. etcd's files show only which roots
it will load at the next start.
"""

CERTIFICATE_REQUEST = 13
AUTHORITIES = 47
HEADER_BYTES = 4


def authorities(message: bytes) -> frozenset[bytes]:
    """Return the CA names (DER) in a CertificateRequest (RFC 8446, 4.3.2 and 4.2.4)."""
    _context, rest = _vector(message[HEADER_BYTES:], 1)
    extensions, _ = _vector(rest, 2)
    names = set()
    while extensions:
        kind = int.from_bytes(extensions[:2], "big")
        body, extensions = _vector(extensions[2:], 2)
        listed = _vector(body, 2)[0] if kind == AUTHORITIES else b""
        while listed:
            name, listed = _vector(listed, 2)
            names.add(name)
    return frozenset(names)


def _vector(data: bytes, size: int) -> tuple[bytes, bytes]:
    """Split off a value that has a length prefix of `size` bytes."""
    end = size + int.from_bytes(data[:size], "big")
    return data[size:end], data[end:]
