"""An error of a member's etcd names that member. The etcd client itself knows no names."""

import pytest

from keel.mesh.etcd.cluster import member_list, newcomer
from keel.mesh.etcd_errors import GrpcCode
from keel.results.errors import EtcdError
from tests.fakes.etcd import FakeGateway
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import three_in_a_cluster

TIMEOUT = "the connection timed out"

world = given(three_in_a_cluster)


def time_out(world, name, method):
    """Let every call of `method` from a to the etcd of `name` fail as in the real client."""
    caller = world.net.nodes["a"]
    failing = world.loaded(name).address

    def fail(*arguments, **options):
        raise EtcdError(GrpcCode.DEADLINE, TIMEOUT)

    def etcd_at(address):
        gateway = FakeGateway(world.etcd, caller, address)
        if address == failing:
            setattr(gateway, method, fail)
        return gateway

    caller.etcd_at = etcd_at


@pytest.mark.parametrize(
    ("command", "name", "method"),
    [
        ("leader c", "b", "move_leader"),
        ("defrag", "b", "compact"),
        ("defrag", "c", "defragment"),
        ("defrag", "b", "disarm"),
    ],
)
def test_a_command_names_the_member_whose_etcd_failed(world, command, name, method):
    world.etcd.lead("b")
    world.etcd.full = {"c"}
    time_out(world, name, method)
    status, error = document(world, "a", f"mesh etcd {command}")
    assert (status, error["summary"]) == (4, f"etcd request to {name} failed: {TIMEOUT}")
    assert f"`journalctl -u etcd` on {name}. " in error["remedy"]


def test_a_missing_list_names_the_last_member_that_was_queried(world):
    host = world.host("a")
    world.net.nodes["a"].units.stop("etcd.service")
    assert member_list.read_list(host).why.startswith("etcd request to a failed: ")
    time_out(world, "b", "look")
    result = member_list.read_list(world.host("a"), [world.loaded("b").address])
    assert result.why == f"etcd request to b failed: {TIMEOUT}"


def test_a_failed_promotion_names_the_leader(world):
    world.etcd.lead("b")
    time_out(world, "b", "promote")
    waiting = member_list.promote(world.host("a"), 7, (), "the promotion")
    assert waiting.why == f"etcd request to b failed: {TIMEOUT}"


def test_a_failed_version_check_names_the_voter_that_was_queried(world):
    listed = member_list.MemberList(at=world.loaded("b").address)
    time_out(world, "b", "status")
    with pytest.raises(EtcdError, match=f"etcd request to b failed: {TIMEOUT}"):
        newcomer.refuse_unfit(world.host("a"), world.loaded("a"), world.member("a", "c"), listed)
