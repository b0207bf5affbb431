"""A network path silently drops large packets, so pings work and larger requests fail.

Each affected command must name that cause.
"""

import re

import pytest

from keel.cli import status as cli
from keel.cli.etcd import form as cli_form
from keel.mesh.channel.exchange import Hello
from keel.mesh.membership import dsse
from keel.mesh.node import self_record, store
from keel.mesh.node.pending_change import settings_of
from keel.mesh.reconcile import apply
from keel.results.errors import Exit, PeerError, Refused
from keel.spec.model import MAX_MTU
from tests.flow.arranged import given
from tests.flow.etcd.form.form_kit import without_root
from tests.flow.held import codes, status_json, warned
from tests.flow.network.pending_change_kit import edit, three_members
from tests.raises import raises

FULL = "packets of 1360 bytes"

world = given(three_members)


def narrow(world, *pairs):
    for one, other in pairs:
        world.net.narrow(one, other)


def warned_about(world, name):
    """Return the code of each warning, with the members that its text names."""
    return [(one["code"], *re.findall(r"\b[abc]\b", one["text"])) for one in warned(world, name)]


def test_status_on_both_ends_names_the_path(world):
    assert warned_about(world, "a") == []
    narrow(world, "ac")
    assert warned_about(world, "a") == [("path-mtu", "c")]
    assert warned_about(world, "c") == [("path-mtu", "a")]
    assert warned_about(world, "b") == []
    found = status_json(world.host("a"))
    states = {one["name"]: one["state"] for one in found["members"]}  # type: ignore[attr-defined]
    assert states == {"b": "up", "c": "suspect"}
    world.net.heal()
    assert warned_about(world, "a") == []


def test_the_test_for_full_size_packets_is_larger_than_the_largest_mtu(world):
    """This is true even with the smallest possible self record."""
    node = world.loaded("a")
    hello = Hello(digest="", record=self_record.newest(node))
    assert len(dsse.encode(dsse.seal("hello", hello, node.identity.signing))) > MAX_MTU


def test_a_link_that_recovers_during_the_check_is_not_reported_as_path_mtu(world):
    cli.collect_status(world.host("a"))
    world.net.lose("reply", source="a", target="c")
    assert "path-mtu" not in codes(world, "a")


def test_a_larger_mtu_that_the_paths_do_not_carry_is_undone(world):
    """Small pings would still arrive, and would confirm a change that breaks etcd."""
    edit(world, "a", "port: 51820", "port: 51820, mtu: 1400")

    def too_large(text):
        if text.startswith("wg raise"):
            narrow(world, "ab", "ac")
        return False

    world.net.nodes["a"].effects.crash_on = too_large
    with raises(Refused, "window-unconfirmed"):
        apply.apply(world.host("a"))
    assert settings_of(world.spec("a")).mtu == 1280
    assert not store.change_is_pending(world.host("a"))


def test_a_larger_mtu_that_the_paths_carry_is_confirmed(world):
    edit(world, "a", "port: 51820", "port: 51820, mtu: 1400")
    assert apply.apply(world.host("a")).value.waiting is None
    assert settings_of(world.spec("a")).mtu == 1400


def test_a_failed_join_names_the_packet_size(world):
    world.node("d", mode="cloud_advanced")
    token = world.invite("a")
    narrow(world, "ad")
    with pytest.raises(PeerError) as silent:
        world.join("d", token)
    assert "WireGuard responded, so the port and the token are correct" in silent.value.remedy()
    assert FULL in silent.value.remedy()


def test_a_refused_form_names_the_packet_size(tmp_path):
    world = without_root(tmp_path)
    narrow(world, "ac")
    with raises(Refused, "form-silent") as refused:
        world.form("a")
    assert FULL in refused.value.summary()


@pytest.mark.parametrize("formed", [False, True], ids=["before", "formed"])
def test_the_dry_run_of_form_is_a_no_go(tmp_path, formed):
    world = without_root(tmp_path)
    if formed:
        world.form("a")
        world.rest("a", "b", "c")
    narrow(world, "ac")
    found = cli_form.form.run(world.host("a"), dry_run=True)
    assert isinstance(found.document, dict)
    assert found.exit is (Exit.DONE if formed else Exit.REFUSED)
    assert found.document["go"] is False
    (row,) = (one for one in found.document["checks"] if one["verdict"] == "no-go")
    assert (row["what"], row["where"]) == ("answer", "c")
    assert FULL in row["value"]
    assert "1360" in row["remedy"]
