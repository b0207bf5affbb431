"""A public function refuses an argument that it would misread, before it has any effect."""

from ipaddress import IPv6Address, IPv6Network

import pytest

from keel.api import KeelError, parse_token
from keel.argument_types import checked
from keel.mesh import etcdconf, etcdstate
from keel.mesh.etcdclient import GatewayClient, KeyValue
from keel.system.etcd import EtcdUnit

ADDRESS, PREFIX = IPv6Address("fd00::1"), IPv6Network("fd00::/64")
CLIENT = GatewayClient(ADDRESS, files=None, clock=None)
SETTINGS = {"address": ADDRESS, "members": (ADDRESS,), "state": etcdstate.RecordState.NEW}
CALLS = {
    "address: expected IPv6Address, not bytes": lambda: GatewayClient(b"::1", None, None),
    "text: expected str, not bytes": lambda: parse_token(b"keel1."),
    "key: expected bytes, not str": lambda: CLIENT.put("greeting", b"true"),
    "value: expected bytes, not str": lambda: CLIENT.put(b"greeting", value="true"),
    "start: expected bytes, not str": lambda: CLIENT.read_keys("abcd", limit=1, revision=0),
    "deletes: expected a list, not bytes": lambda: CLIENT.write_keys((), b"key"),
    "an item of deletes: expected bytes, not str": lambda: CLIENT.write_keys((), ["abcd"]),
    "an item of puts.key: expected bytes, not str": lambda: CLIENT.create_keys([KeyValue(key="a")]),
    "member_id: expected int, not str": lambda: CLIENT.remove("8e9e05c52164694d"),
    "ipv4_loopback: expected bool, not str": lambda: etcdconf.render_drop_in(
        PREFIX, ipv4_loopback="off"
    ),
    "settings.token: expected str, not bytes": lambda: etcdconf.render_env(
        etcdconf.EtcdSettings(token=b"token", **SETTINGS)
    ),
    "what: expected Wanted, not str": lambda: etcdstate.dequeue(etcdstate.Queue(), "any", "k"),
    "others: expected a list, not str": lambda: EtcdUnit.end_connections(None, "fd00::1"),
}


@pytest.mark.parametrize("text", CALLS)
def test_a_wrong_type_is_refused(text):
    with pytest.raises(KeelError) as refusal:
        CALLS[text]()
    assert isinstance(refusal.value, TypeError)
    assert refusal.value.summary() == text


def test_a_number_as_etcd_writes_it_and_an_empty_text_keep_working():
    @checked
    def echo(revision: int, *, value: bytes):
        return revision, value

    assert echo("5", value="") == (5, b"")


class Recording(GatewayClient):
    def _post(self, path, request, *_):
        self.request = request


def test_a_whole_float_and_a_missing_value_reach_etcd():
    client = Recording(ADDRESS, files=None, clock=None)
    client.grant_lease(7, 60.0)
    assert client.request == {"ID": "7", "TTL": "60"}
    client.put(b"key", None)
    assert client.request == {"key": b"key", "value": None}


def test_the_text_of_a_number_an_enum_or_an_address_means_that_value():
    texts = {"address": "fd00::1", "members": ["fd00::1"], "state": "new", "election_ms": "3000"}
    rendered = etcdconf.render_env(etcdconf.EtcdSettings(token="t", **texts))
    assert rendered == etcdconf.render_env(
        etcdconf.EtcdSettings(token="t", election_ms=3000, **SETTINGS)
    )
