"""Kill stories for the block in /etc/hosts, when the operator has added a line after the block."""

from keel.mesh.node import store
from tests.flow.arranged import arranged
from tests.flow.faults.kill import Story
from tests.flow.node.hosts_kit import DEBIAN, PRINTER, expected, hosts, resolved, two_with_hosts


@arranged
def a_line_was_added(scratch):
    world = two_with_hosts(scratch)
    hosts(world, "b").write_bytes(hosts(world, "b").read_bytes() + PRINTER)
    return world


@arranged
def a_third_has_joined(scratch):
    world = a_line_was_added(scratch)
    world.admit("c")
    return world


def sync(world):
    world.sync("b")


def leave(world):
    if store.load(world.host("b")) is not None:
        world.leave("b")


def has_all_names(world):
    assert resolved(world, "b") == expected(world, "b", "abc")
    assert hosts(world, "b").read_bytes().startswith(DEBIAN)
    assert hosts(world, "b").read_bytes().endswith(PRINTER)


def has_only_the_operator_s_lines(world):
    """A kill just before the file is shortened leaves blanks."""
    assert hosts(world, "b").read_bytes().rstrip(b" ") == DEBIAN + PRINTER


STORIES = {
    "names, a new member": Story(a_third_has_joined, sync, sync, has_all_names, "b", 15),
    "names, leave": Story(a_line_was_added, leave, leave, has_only_the_operator_s_lines, "b", 35),
}
