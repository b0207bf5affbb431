"""The members' names in /etc/hosts, on whole nodes."""

import errno

import pytest

from keel.mesh.node import hosts_file
from keel.results.errors import Exit
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.held import codes, warned
from tests.flow.network.pending_change_kit import edit
from tests.flow.node.hosts_kit import DEBIAN, PRINTER, expected, hosts, resolved, two_with_hosts

world = given(two_with_hosts)

UPDATE = "update the members' names in"
REMOVE = "remove the members' names from"


def turn_off(world, name, value="off"):
    edit(world, name, "network:\n", f"network:\n  hosts_file: {value}\n")


def protect(world, name, number=errno.EPERM, path="etc/hosts"):
    world.net.nodes[name].disk.refuse = lambda step: number if path in step.path else None


def said(world, name):
    lines = world.net.nodes[name].console.said
    taken = list(lines)
    lines.clear()
    return taken


def test_a_new_member_has_the_names_when_its_join_returns_and_the_others_after_a_sync(world):
    world.join("c", world.invite("a"))
    assert resolved(world, "c") == expected(world, "c", "abc")
    world.settle()
    world.sync("b")
    for name in "ab":
        assert resolved(world, name) == expected(world, name, "abc")


@pytest.mark.parametrize(
    ("service", "is_served"),
    [
        ("dnsmasq", True),
        ("dnsmasq@lan", True),
        ("pihole-FTL", True),
        ("AdGuardHome", True),
        ("unbound", False),
    ],
)
def test_a_dns_server_that_serves_the_file_gets_no_short_names(world, service, is_served):
    paths = world.net.nodes["a"].paths
    unit = paths.root / "unit"
    unit.write_text("[Service]\n")
    paths.enabled_services.mkdir(parents=True, exist_ok=True)
    (paths.enabled_services / f"{service}.service").symlink_to(unit)
    world.sync("a")
    assert set(resolved(world, "a")) == {"a.keel", "b.keel"} | (set() if is_served else {"b"})
    unit.unlink()
    world.sync("a")
    assert resolved(world, "a") == expected(world, "a", "ab")


def test_an_idle_sync_does_not_touch_the_file(world):
    trace = world.net.nodes["a"].disk.trace
    trace.clear()
    said(world, "a")
    world.sync("a")
    assert not [step for step in trace if "hosts" in step.path]
    assert said(world, "a") == []


def test_the_name_follows_a_machine_that_takes_the_place_of_a_removed_member(world):
    world.remove("a", "b")
    world.confirm("a")
    world.sync("a")
    assert resolved(world, "a") == expected(world, "a", "a")
    edit(world, "c", "name: c", "name: b")
    world.admit("c")
    address = str(world.loaded("c").address)
    assert resolved(world, "a")["b"] == resolved(world, "a")["b.keel"] == address
    assert resolved(world, "c")["b"] == address, "the host name of that machine is c"


def test_a_file_that_was_rewritten_gets_the_block_again_at_the_boot(world):
    hosts(world, "b").write_bytes(PRINTER)
    assert UPDATE in typed(world, "b", "mesh up --dry-run")[1]
    assert UPDATE in typed(world, "b", "mesh sync --dry-run")[1]
    assert hosts(world, "b").read_bytes() == PRINTER
    world.boot("b")
    assert hosts(world, "b").read_bytes().startswith(PRINTER)
    assert resolved(world, "b") == expected(world, "b", "ab")


def test_the_names_return_although_the_interface_does_not_come_up(world):
    hosts(world, "b").write_bytes(PRINTER)
    world.net.nodes["b"].wireguard.taken.add("keel0")
    assert typed(world, "b", "mesh up")[0] != Exit.DONE
    assert resolved(world, "b") == expected(world, "b", "ab")


def test_a_missing_file_is_not_created(world):
    hosts(world, "a").unlink()
    world.sync("a")
    assert not hosts(world, "a").exists()


@pytest.mark.parametrize("value", ["off", "false", "OFF"])
def test_the_setting_removes_the_block_and_brings_it_back(world, value):
    turn_off(world, "a", value)
    status, diff = document(world, "a", "diff")
    assert status == Exit.DIFFERS
    assert {"name": "hosts_file", "now": "on", "wanted": "off"} in diff["differences"]
    assert REMOVE in typed(world, "a", "spec apply")[1]
    world.sync("a")
    assert hosts(world, "a").read_bytes() == DEBIAN
    assert typed(world, "a", "diff")[0] == Exit.DONE
    edit(world, "a", f"hosts_file: {value}", "hosts_file: true")
    assert UPDATE in typed(world, "a", "spec apply")[1]
    assert resolved(world, "a") == expected(world, "a", "ab")


def test_a_broken_spec_does_not_turn_the_names_on(world):
    turn_off(world, "a")
    world.sync("a")
    edit(world, "a", "port: 51820", "port: many")
    world.sync("a")
    assert hosts(world, "a").read_bytes() == DEBIAN


def test_leave_removes_the_block_and_a_late_pass_does_not_write_it_again(world):
    host, spec, node = world.host("b"), world.spec("b"), world.loaded("b")
    hosts(world, "b").write_bytes(hosts(world, "b").read_bytes() + PRINTER)
    assert REMOVE in typed(world, "b", "mesh leave --dry-run")[1]
    world.leave("b")
    assert not hosts_file.update(host, spec, node)
    assert hosts(world, "b").read_bytes() == DEBIAN + PRINTER


def test_leave_finishes_although_the_file_is_immutable(world):
    protect(world, "b")
    world.leave("b")
    assert any("Could not remove the members' names" in line for line in said(world, "b"))


def test_an_immutable_file_is_logged_once_and_becomes_a_warning(world):
    hosts(world, "a").write_bytes(DEBIAN)
    protect(world, "a")
    said(world, "a")
    assert typed(world, "a", "mesh sync")[0] == Exit.DONE
    assert codes(world) == []
    world.timers("a", "b", rounds=3)
    assert len([line for line in said(world, "a") if line.startswith("Could not")]) == 1
    (warning,) = warned(world)
    assert warning["code"] == "hosts-outdated"
    assert "immutable" in warning["text"]
    protect(world, "a", None)
    world.sync("a")
    assert codes(world) == []
    assert resolved(world, "a") == expected(world, "a", "ab")


def test_an_edited_line_with_the_address_of_a_replaced_machine_becomes_a_warning(world):
    file = hosts(world, "a")
    file.write_bytes(file.read_bytes().replace(b"b.keel b", b"b.keel b db"))
    world.timers("a", "b", rounds=3)
    assert codes(world) == []
    world.remove("a", "b")
    world.confirm("a")
    edit(world, "c", "name: c", "name: b")
    world.admit("c")
    world.timers("a", "c", rounds=3)
    (warning,) = warned(world)
    assert warning["code"] == "hosts-outdated"
    assert "an old address for b.keel" in warning["text"]
    file.write_bytes(file.read_bytes().replace(b"b.keel b db", b"db"))
    world.sync("a")
    assert codes(world) == []
    assert resolved(world, "a")["b.keel"] == str(world.loaded("c").address)


def test_turning_the_names_off_ends_the_warning(world):
    hosts(world, "a").write_bytes(DEBIAN)
    protect(world, "a", errno.EROFS)
    world.timers("a", "b", rounds=3)
    assert codes(world) == ["hosts-outdated"]
    turn_off(world, "a")
    typed(world, "a", "spec apply")
    assert codes(world) == []


@pytest.mark.parametrize("value", ["on", "off"])
def test_apply_says_so_if_it_cannot_change_the_file(world, value):
    hosts(world, "a").write_bytes(hosts(world, "a").read_bytes().replace(b"b.keel", b"x.keel"))
    protect(world, "a")
    turn_off(world, "a", value)
    _, output, errors = typed(world, "a", "spec apply")
    assert output == "Nothing was changed."
    assert "immutable" in errors[0]


UNUSABLE = {
    "UTF-16": (DEBIAN.decode().encode("utf-16"), "", "encoded in UTF-16"),
    "a full disk": (DEBIAN, "etc/hosts", "hosts: no space left on device"),
    "no room for the copy": (DEBIAN[:-1], "keel/.hosts-", "var/lib/keel: no space left on device"),
}


@pytest.mark.parametrize(("content", "full", "cause"), UNUSABLE.values(), ids=UNUSABLE)
def test_a_file_that_cannot_be_changed_keeps_its_content(world, content, full, cause):
    hosts(world, "a").write_bytes(content)
    if full:
        protect(world, "a", errno.ENOSPC, full)
    said(world, "a")
    assert typed(world, "a", "mesh sync --dry-run")[0] == Exit.DONE
    assert typed(world, "a", "mesh sync")[0] == Exit.DONE
    assert cause in said(world, "a")[0]
    assert hosts(world, "a").read_bytes() == content
