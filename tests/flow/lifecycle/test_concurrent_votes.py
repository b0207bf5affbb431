"""The result of `keel mesh remove --vote` when other members vote at the same time."""

import pytest

from keel.mesh.channel.exchange import ROSTER_PATH
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.growing import voters
from tests.flow.network.pending_change_kit import three_members

world = given(three_members)


def run_together(world, line):
    """Run the command on b and on c. Each signs its vote before it has received the other's."""
    effects = world.net.nodes["b"].effects
    results = {}

    def run_on_c_before_b_sends(effect):
        if effect.startswith("post") and effect.endswith(ROSTER_PATH):
            effects.crash_on = None
            results["c"] = document(world, "c", line)
        return False

    effects.crash_on = run_on_c_before_b_sends
    results["b"] = document(world, "b", line)
    return results["b"], results["c"]


def test_two_votes_at_once_both_report_the_removal(world):
    for status, result in run_together(world, "mesh remove --vote a"):
        assert (status, result["means"], result["mesh_wide"]) == (0, "vote", True)
        assert result["votes"].startswith("2 of 3 ")
    assert world.member("b", "a") is None
    assert world.member("c", "a") is None


def test_a_vote_counts_an_earlier_vote_that_did_not_arrive(world):
    world.net.lose("request", source="b", target="c", path=ROSTER_PATH)
    _, first = document(world, "b", "mesh remove --vote a")
    assert (first["mesh_wide"], first["not_told"]) == (False, ["c"])
    _, second = document(world, "c", "mesh remove --vote a")
    assert second["mesh_wide"] is True


def test_a_vote_succeeds_if_the_other_votes_cannot_be_fetched(world):
    world.net.lose("request", source="b", target="c", path=ROSTER_PATH, skip=1)
    status, result = document(world, "b", "mesh remove --vote a")
    assert (status, result["mesh_wide"], result["told"]) == (0, False, ["c"])
    assert result["votes"].startswith("1 of 3 ")


@pytest.mark.lives
def test_two_votes_at_once_remove_a_lost_voter_from_etcd(fresh):
    fresh.cluster("abc")
    fresh.off("a")
    for status, result in run_together(fresh, "mesh remove --lost a --confirm a"):
        assert (status, result["mesh_wide"], result["etcd"]) == (0, True, None)
    assert voters(fresh) == "bc"
