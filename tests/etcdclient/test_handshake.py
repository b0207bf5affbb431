"""The names of CAs in a server's CertificateRequest."""

from keel.mesh.etcdclient.handshake import AUTHORITIES, authorities


def vector(data, size=2):
    return len(data).to_bytes(size, "big") + data


def request(*extensions):
    every = b"".join(kind.to_bytes(2, "big") + vector(body) for kind, body in extensions)
    return b"\x0d" + vector(b"\x00" + vector(every), 3)


def test_the_names_are_read_from_among_other_extensions():
    names = vector(vector(b"one") + vector(b"two"))
    assert authorities(request((13, b"\x00\x02\x04\x03"), (AUTHORITIES, names))) == {b"one", b"two"}


def test_a_request_without_names_yields_an_empty_set():
    assert authorities(request((13, b"\x00\x02\x04\x03"))) == frozenset()
    assert authorities(request((AUTHORITIES, vector(b"")))) == frozenset()


def test_a_truncated_request_is_parsed_without_an_exception():
    whole = request((13, b"\x00\x02\x04\x03"), (AUTHORITIES, vector(vector(b"one"))))
    for end in range(len(whole)):
        assert authorities(whole[:end]) <= {b"one", b"on", b"o", b""}
