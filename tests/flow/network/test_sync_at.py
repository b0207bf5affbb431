"""`keel mesh sync --at`, after all members have moved, and the addresses that a sync stores."""

from keel.mesh.reach import address_book
from keel.results.errors import Exit
from keel.values.types import Endpoint
from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.network.paths_kit import NEW_ENDPOINT, all_have_moved, paths, sync_all
from tests.flow.network.peers_kit import hears, peer

SYNC_AT = f"mesh sync --at a={NEW_ENDPOINT}"

world = given(all_have_moved)


def hints_of(world, name, about):
    return address_book.load(world.host(name)).of(world.loaded(about).key)


def test_the_same_command_on_every_member_restores_all_paths(world):
    world.find_paths(seconds=240)
    status, _, errors = typed(world, "b", "mesh sync")
    assert status == Exit.INCOMPLETE
    assert "`keel mesh sync --at NAME=ADDRESS:PORT`" in errors[-1]
    _, output, errors = typed(world, "b", SYNC_AT)
    assert output.startswith("Synchronized with a.")
    assert "run the same command on the members that did not respond" in errors[-1]
    for name in "ca":
        typed(world, name, SYNC_AT)
    world.find_paths()
    sync_all(world)
    world.find_paths()
    assert paths(world, "b", "c") == "direct"
    known = hints_of(world, "b", "a")
    assert (known.manual, known.heard_at) == (None, Endpoint.parse(NEW_ENDPOINT))


def test_the_endpoint_is_kept_through_a_reboot_until_the_member_responds(world):
    world.off("a")
    assert typed(world, "b", SYNC_AT)[0] == Exit.INCOMPLETE
    world.boot("b")
    world.settle()
    world.boot("a")
    assert hears_a(world)
    assert hints_of(world, "b", "a").manual is None


def hears_a(world):
    return "a" in world.sync("b").value.reached


def test_no_peer_is_added_for_a_member_that_has_none(world):
    key = world.loaded("a").identity.wireguard.public
    wireguard = world.net.nodes["b"].wireguard
    wireguard.remove_peer("keel0", key)
    wireguard.refuses.add(key)
    assert typed(world, "b", SYNC_AT)[0] == Exit.INCOMPLETE
    assert hints_of(world, "b", "a").manual == Endpoint.parse(NEW_ENDPOINT)


def test_a_dry_run_shows_the_endpoint_and_changes_nothing(world):
    before = peer(world, "b", "a").endpoint
    _, output, _ = typed(world, "b", f"{SYNC_AT} --dry-run")
    assert f"contact a at {NEW_ENDPOINT}" in output
    assert hints_of(world, "b", "a").manual is None
    assert peer(world, "b", "a").endpoint == before


@cases(
    "options, problem",
    {
        "no name": ("--at 203.0.113.7:1", "expected NAME=ADDRESS:PORT"),
        "an empty name": ("--at =203.0.113.7:1", "expected NAME=ADDRESS:PORT"),
        "no port": ("--at a=203.0.113.7", "expected ADDRESS:PORT"),
        "a host name": ("--at a=example.org:1", "example.org is not an IP address"),
        "twice": ("--at a=203.0.113.7:1 --at A=203.0.113.8:1", "two endpoints for a"),
    },
)
def test_a_malformed_endpoint_is_a_usage_error(world, options, problem):
    status, _, errors = typed(world, "b", f"mesh sync {options}")
    assert status == Exit.USAGE
    assert problem in errors[0]


@cases(
    "value, rule",
    {
        "no member": ("x=203.0.113.7:1", "member-unknown"),
        "the loopback": ("a=127.0.0.1:1", "endpoint-unusable"),
        "a relay address": ("a=245.0.16.1:1", "endpoint-unusable"),
        "the mesh": ("a=[{a}]:1", "endpoint-unusable"),
    },
)
def test_an_unusable_endpoint_is_refused_and_nothing_changes(world, value, rule):
    node = world.net.nodes["b"]
    before = node.files.changes
    value = value.format(a=world.loaded("a").address)
    _, answer = document(world, "b", f"mesh sync --at c=203.0.113.9:1 --at {value}")
    assert answer["rule"] == rule
    assert node.files.changes == before


def test_a_blocked_member_is_refused(world):
    world.open_window("b", "a")
    assert document(world, "b", SYNC_AT)[1]["rule"] == "member-blocked"


def test_an_idle_sync_does_not_write_the_address_book(world):
    for name in "bc":
        typed(world, name, SYNC_AT)
    for _ in range(2):
        world.find_paths()
        sync_all(world)
    node = world.net.nodes["b"]
    node.effects.done.clear()
    assert hears(world, "b")
    assert not [effect for effect in node.effects.done if "reach.json" in effect]


def test_a_damaged_address_book_is_written_again(world):
    world.host("b").paths.reach_hints.write_bytes(b"{")
    typed(world, "b", SYNC_AT)
    assert hints_of(world, "b", "a").heard_at == Endpoint.parse(NEW_ENDPOINT)
