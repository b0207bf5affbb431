"""The commands of "Rename a member" in docs/members.md give a voter another name."""

import re

import pytest

from keel.results.errors import Exit
from netns.steps import manual
from tests.conventions.docs_kit import DOCS
from tests.flow.commands import document, typed
from tests.flow.monitoring.status_kit import formed
from tests.flow.world import World


@pytest.mark.simulated_hours
def test_a_voter_joins_again_under_the_name_in_its_spec(tmp_path):
    section = manual.read(DOCS / "members.md").partition("\n## Rename a member\n")[2]
    leave, invite, join = re.findall(r"^[ac]# keel (.+)$", section.split("```")[1], re.MULTILINE)
    world = World(tmp_path / "world")
    formed(world)
    spec, token = world.net.nodes["c"].paths.spec, tmp_path / "token"
    spec.write_text(spec.read_text().replace("name: c", "name: web"))

    assert typed(world, "c", f"{leave} --yes")[0] == Exit.DONE
    world.timers()
    token.write_text(typed(world, "a", invite)[1])
    assert typed(world, "c", f"{join} --token-file {token}")[0] == Exit.DONE
    world.timers(rounds=10)

    assert world.formed("abc")
    status = document(world, "a", "mesh status")[1]
    assert sorted(member["name"] for member in status["members"]) == ["b", "web"]
    assert status["verdict"]["health"] == "ok"
