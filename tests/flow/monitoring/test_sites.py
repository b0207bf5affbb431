"""The join, the status, the doctor and the page name a site whose loss would stop etcd."""

import re

import pytest

from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.growing import grow, voters
from tests.flow.monitoring.sites_kit import join_at_home, settle, three_sites
from tests.flow.network.paths_kit import mesh_behind_nat
from tests.flow.replace.replace_kit import join_line, run

pytestmark = pytest.mark.simulated_hours
HOME = "203.0.113.3"
LOSS = (
    "etcd stops if the site of c and d is lost: it has 2 of 4 voters, and the quorum is 3."
    f" The site is a guess from the shared public address {HOME}"
)


@given
@arranged
def world(scratch):
    """a and b are public. c and d are voters behind one router."""
    made = three_sites(scratch)
    join_at_home(made, "d")
    grow(made, *"abcd")
    return made


spread = given(three_sites)


def status(world, at="a"):
    return document(world, at, "mesh status")[1]


def advice(world, at="a", line="mesh status"):
    notes = document(world, at, line)[1]["advice"]
    return [note for note in notes if note["code"] == "site-stops-etcd"]


def page(world):
    file = world.node("a").root / "page.html"
    typed(world, "a", f"mesh status --html {file}")
    return file.read_text()


def table(world):
    """The headings of the groups, and the members' names."""
    members = page(world).partition('id="members"')[2].partition("</table>")[0]
    return re.findall(r'<th scope="row[^>]*>\s*(.*?)\s*</th>', members)


def name_sites(world, **sites):
    for name, site in sites.items():
        spec = world.host(name).paths.spec
        spec.write_text(spec.read_text().replace("node: {", f"node: {{site: {site}, "))
        assert "node.site" in run(world, name, "spec apply")
        assert typed(world, name, "diff")[0] == 0
        world.settle()


def follow(world, remedy):
    output = ""
    for line, at in re.findall(r"`keel ([^`]+)` on (\w+)", remedy):
        if "join" in line:
            run(world, at, line.replace("mesh join", join_line(world, at, output)))
            settle(world)
        else:
            output = run(world, at, line.replace("leave", "leave --yes"))
            world.settle()


def test_three_sites_show_nothing(spread):
    assert status(spread)["sites"] == []
    for line in ("mesh status --long", "mesh doctor"):
        assert not re.search(r"\bsite\b", typed(spread, "a", line)[1])
    assert table(spread) == [*"abc"]


def test_the_join_of_a_second_voter_at_home_warns(spread):
    notes = join_at_home(spread, "d")
    assert f"with this node as a voter, {LOSS}" in notes
    follow(spread, notes)
    assert (voters(spread), advice(spread)) == ("abc", [])


def test_a_join_without_etcd_does_not_warn(spread):
    assert "site" not in join_at_home(spread, "d", "--no-etcd")
    assert advice(spread) == []


def test_every_member_gives_the_advice_and_none_raises_an_alert(world):
    join_at_home(world, "e", "--no-etcd")
    text = LOSS.replace("c and d", "c, d and e")
    for at in "abcde":
        assert [note["text"] for note in advice(world, at)] == [text]
        assert typed(world, at, "mesh status --check")[0] == 0
    assert [note["text"] for note in advice(world, line="mesh doctor")] == [text]
    assert text[1:] in page(world)


def test_the_cure_for_four_of_six_voters_survives_the_loss_of_the_home(world):
    for name in "ef":
        join_at_home(world, name)
    grow(world, *"abcdef")
    (note,) = advice(world)
    follow(world, note["remedy"])
    assert (voters(world), advice(world)) == ("abc", [])
    for name in "cdef":
        world.off(name)
    assert status(world)["verdict"]["etcd"] == "serving"


def test_the_cure_spares_the_signer(world):
    run(world, "a", "mesh etcd signer move d")
    settle(world)
    follow(world, advice(world)[0]["remedy"])
    assert voters(world) == "abd"


def test_no_member_is_told_to_leave_while_a_voter_is_down(world):
    world.off("d", seconds=200)
    (note,) = advice(world)
    assert note["remedy"] == "the status shows the cure once etcd serves on d again"


def test_the_page_groups_the_members_even_while_their_site_is_down(world):
    grouped = [f"Site at {HOME} (a guess)", "c", "d", "Each at its own site", "a", "b"]
    assert table(world) == grouped
    for name in "cd":
        world.off(name)
    settle(world)
    assert (table(world), advice(world)) == (grouped, [])


def test_names_separate_members_behind_one_carrier(world):
    name_sites(world, c="home")
    assert status(world)["sites"] == [{"name": "home", "members": [*"cd"], "guessed_from": HOME}]
    name_sites(world, d="office")
    assert advice(world) == []


def test_a_name_unites_members_with_different_addresses(world):
    name_sites(world, a="Rack", b="rack")
    rack, home = advice(world, "c")
    assert rack["text"].startswith("etcd stops if the site rack (a and b) is lost")
    assert "guess" not in rack["text"] + rack["remedy"]
    assert home["remedy"].startswith("add 1 voter elsewhere")
    assert "move" not in home["remedy"], "the rack would keep half of the votes"
    world.admit("e")
    settle(world)
    grow(world, *"abcde")
    # c and d have no direct path, and e can relay between them.
    assert advice(world) == []


def test_moving_one_of_three_voters_is_a_cure(spread):
    name_sites(spread, b="home", c="home")
    assert "Or move one voter from that site to a third site" in advice(spread)[0]["remedy"]


@pytest.mark.parametrize("line", ["mesh status", "mesh doctor"])
def test_the_advice_has_its_commands_as_data(world, line):
    (note,) = advice(world, line=line)
    assert [(one["on"], one["command"]) for one in note["next"]] == [
        ("d", "keel mesh leave"),
        ("a", "keel mesh invite"),
        ("d", "keel mesh join --no-etcd"),
    ]


def test_a_broken_spec_keeps_the_site(spread):
    name_sites(spread, c="home")
    spread.host("c").paths.spec.write_text("node: {site: <b>}")
    spread.timers()
    assert [site["name"] for site in status(spread)["sites"]] == ["home"]


def test_a_site_with_all_relays_is_named_although_it_has_a_minority_of_the_votes(tmp_path):
    world = mesh_behind_nat(tmp_path, "random", "ab", "cde", "cloud_advanced")
    settle(world)
    grow(world, *"abcde")
    name_sites(world, a="rack", b="rack")
    (note,) = advice(world)
    assert note["remedy"].startswith("make the UDP port of a member at another site reachable")
