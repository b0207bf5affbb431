"""A path that carries small packets only, and says nothing of the others: pings pass, and nothing
that matters. Whoever stands before it is told that cause and no other."""

import pytest

from keel.cli import status as cli
from keel.cli.etcd import form as cli_form
from keel.errors import Exit, PeerError, Refused
from keel.mesh.channel.exchange import Hello
from keel.mesh.lifecycle.removal_policy import Mode
from keel.mesh.membership import dsse
from keel.mesh.node import self_record, store
from keel.mesh.node.pending_change import settings_of
from keel.mesh.reconcile import apply
from keel.spec.model import MAX_MTU
from tests.flow.arranged import given
from tests.flow.etcd.form.form_kit import without_root
from tests.flow.held import status_json, warned
from tests.flow.network.pending_change_kit import edit, three_members
from tests.raises import raises

FULL = "full packets"


world = given(three_members)


def narrow(world, *pairs):
    for one, other in pairs:
        world.net.narrow(one, other)


def warned_about(world, name):
    return [(one["code"], one["text"].partition(" ")[0]) for one in warned(world, name)]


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


def test_what_is_asked_in_full_packets_takes_more_than_one(world):
    """With a self record that says as little as one can."""
    node = world.loaded("a")
    hello = Hello(digest="", record=self_record.newest(node))
    assert len(dsse.encode(dsse.seal("hello", hello, node.identity.signing))) > MAX_MTU


def test_a_link_that_comes_back_while_it_is_looked_at_is_not_narrow(world):
    cli.collect_status(world.host("a"))
    world.net.lose("reply", source="a", target="c")
    assert ("path-mtu", "c") not in warned_about(world, "a")


def test_a_larger_mtu_that_the_paths_do_not_carry_is_undone(world):
    """Small pings would pass all the same, and confirm what breaks the etcd cluster."""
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


def test_a_larger_mtu_that_they_carry_is_confirmed(world):
    edit(world, "a", "port: 51820", "port: 51820, mtu: 1400")
    assert apply.apply(world.host("a")).value.waiting is None
    assert settings_of(world.spec("a")).mtu == 1400


def test_one_that_answers_small_messages_is_not_lost(world):
    narrow(world, "ac")
    with raises(Refused, "lost-answers"):
        world.remove("a", "c", Mode.LOST, typed="c")


def test_a_join_over_it_is_told(world):
    world.node("d", mode="cloud_advanced")
    token = world.invite("a")
    narrow(world, "ad")
    with pytest.raises(PeerError) as silent:
        world.join("d", token)
    assert silent.value.remedy().startswith("WireGuard there answered")
    assert FULL in silent.value.remedy()


def test_form_names_it(tmp_path):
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
