"""The client refuses an argument that etcd would misread, before it sends anything."""

from datetime import timedelta
from uuid import uuid4

import pytest

from keel.api import KeelError
from keel.mesh.etcdclient import GatewayClient, KeyValue


class Recording(GatewayClient):
    request = None

    def __init__(self):
        pass

    def _post(self, path, request, *_, **__):
        self.request = request


CALLS = {
    "key: expected bytes, not str": lambda client: client.put("greeting", b"true"),
    "key: expected bytes, not int": lambda client: client.write_keys((), b"key"),
    "key: expected bytes, not NoneType": lambda client: client.get(None),
    "value: expected bytes, not str": lambda client: client.put(b"greeting", value="true"),
    "value: expected bytes, not UUID": lambda client: client.put(b"key", uuid4()),
    "value: expected bytes, not int": lambda client: client.create_keys(
        KeyValue(key=b"key", value=number) for number in (1, 2)
    ),
    "member_id: expected int, not str": lambda client: client.remove("8e9"),
    "member_id: expected int, not bool": lambda client: client.promote(True),
    "seconds: expected int, not timedelta": lambda client: client.grant_lease(7, timedelta(1)),
    "seconds: expected int, not float": lambda client: client.grant_lease(7, 0.5),
    "limit: expected int, not str": lambda client: client.read_range(
        b"a", b"b", limit="all", revision=0
    ),
    "rehearse: expected bool, not str": lambda client: client.create_keys((), rehearse="off"),
}


@pytest.mark.parametrize("text", CALLS)
def test_a_wrong_type_is_refused(text):
    client = Recording()
    with pytest.raises(KeelError) as refusal:
        CALLS[text](client)
    assert isinstance(refusal.value, TypeError)
    assert (refusal.value.summary(), client.request) == (text, None)


@pytest.mark.parametrize("seconds", [60, 60.0, "60"])
def test_a_number_with_one_meaning_is_converted(seconds):
    client = Recording()
    client.grant_lease(2**63 + 1, seconds)
    assert client.request == {"ID": str(2**63 + 1), "TTL": "60"}


def test_any_buffer_is_a_key_or_a_value():
    client = Recording()
    client.put(bytearray(b"key"), memoryview(b"value"))
    assert client.request == {"key": b"key", "value": b"value"}
