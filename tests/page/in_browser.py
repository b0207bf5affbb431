"""The page in headless Chromium, served by the real server. `make page-test` runs these tests."""

import pytest

from keel.cli.page import backups, html
from keel.cli.status import collect_status
from keel.ports.page_server import Page
from keel.results.errors import Refused
from keel.system import page_server
from keel.system.clock import SystemClock
from keel.values.record_types import replace
from tests.flow.arranged import given
from tests.flow.growing import five_voters, three_voters
from tests.page.chromium import DESKTOP, PHONE, chromium
from tests.page.pages_kit import (
    MARKED_TEXTS,
    MARKUP,
    lose,
    page_of,
    page_with_markup,
    with_members,
)

world = given(three_voters)

IS_TOO_WIDE = "document.documentElement.scrollWidth > screen.width"
PHONE_HEIGHT = 740
BROKEN_WORDS = """(() => {
  const walker = document.createTreeWalker(e, NodeFilter.SHOW_TEXT), broken = [];
  while (walker.nextNode()) for (const word of walker.currentNode.data.matchAll(/\\S+/g)) {
    const range = new Range();
    range.setStart(walker.currentNode, word.index);
    range.setEnd(walker.currentNode, word.index + word[0].length);
    if (range.getClientRects().length > 1) broken.push(word[0]);
  }
  return broken;
})()"""
EDGES = "(({left, top, right, bottom}) => [left, top, right, bottom])(e.getBoundingClientRect())"


@pytest.fixture(scope="module")
def tab():
    with chromium() as opened:
        yield opened


@pytest.fixture
def show(tab):
    """Return a function that serves a page, opens the page, and returns its URL."""
    with page_server.serve(0, Page(html=b"", policy=""), SystemClock()) as server:

        def publish_and_open(page, **screen):
            server.publish(page)
            tab.open(server.url, **screen)
            return server.url

        publish_and_open.server = server
        yield publish_and_open


def color(tab, selector, attribute="color"):
    (text,) = tab.each(selector, f"getComputedStyle(e).{attribute}")
    return [int(part) for part in text.removeprefix("rgb(").removesuffix(")").split(",")]


def luminance(rgb):
    """The relative luminance, as WCAG defines it."""
    parts = (value / 255 for value in rgb)
    red, green, blue = (c / 12.92 if c <= 0.04045 else ((c + 0.055) / 1.055) ** 2.4 for c in parts)
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


def contrast(one, other):
    darker, lighter = sorted((luminance(one), luminance(other)))
    return (lighter + 0.05) / (darker + 0.05)


def is_inside(inner, outer):
    return all(outer[i] <= inner[i] and inner[i + 2] <= outer[i + 2] for i in (0, 1))


def test_a_healthy_mesh(world, tab, show):
    world.net.delay("a", "b", 0.125)
    url = show(page_of(world, "a"))
    assert tab.each("#verdict h1, #verdict p") == [
        "etcd takes writes and tolerates 1 failure.",
        "All is well. 3 of 3 members up.",
    ]
    red, green, _ = color(tab, "h1")
    assert green > red
    assert tab.each("#drawing .member.up .name") == ["a", "b", "c"]
    assert len(tab.each("#drawing .line.direct")) == 3
    assert "250 ms" in tab.each("#drawing .label")
    assert tab.each("#warnings") == []
    assert tab.each("#certificates .bar") == []
    assert tab.each("#certificates .state") == ["Valid."]
    assert (tab.requests(), tab.complaints()) == ([url], [])


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("width", [DESKTOP, PHONE])
def test_a_member_is_down(world, tab, show, width, scheme):
    lose(world, "c")
    show(page_of(world, "a"), width=width, scheme=scheme)
    assert tab.each("#verdict h1, #verdict p") == [
        "etcd takes writes, but tolerates no failure.",
        "Critical. 2 of 3 members up.",
    ]
    assert tab.each("#drawing .member.down .name") == ["c"]
    assert len(tab.each("#drawing .line.none")) == 2
    assert tab.each("#warnings .problem")[0].startswith("Critical: c is down")
    assert "keel mesh status" in tab.each("#warnings code")
    red, green, _ = heading = color(tab, "h1")
    assert red > green
    assert contrast(heading, color(tab, "#verdict", "backgroundColor")) > 4.5
    background = color(tab, "body", "backgroundColor")
    assert contrast(color(tab, "footer"), background) > 4.5
    assert (luminance(background) < 0.1) == (scheme == "dark")
    assert not tab.evaluate(IS_TOO_WIDE)
    assert tab.complaints() == []


@pytest.mark.parametrize("width", [DESKTOP, PHONE])
def test_markup_from_other_machines_is_shown_as_text(world, tab, show, width):
    url = show(page_with_markup(world, "a"), width=width)
    assert tab.each("#x, script, img, a") == []
    assert tab.evaluate("window.ran") is None
    assert (tab.requests(), tab.complaints()) == ([url], [])
    shown = tab.evaluate("document.body.textContent").replace("`", "")
    assert [text for text in MARKED_TEXTS if MARKUP.replace("`", "") + text not in shown] == []
    assert MARKUP in tab.evaluate("document.title")
    assert not tab.evaluate(IS_TOO_WIDE)


def test_the_policy_of_a_saved_page_blocks_a_script_that_escaping_has_missed(world, tab, tmp_path):
    file = tmp_path / "page.html"
    script = b"<script>window.ran=1</script>"
    file.write_bytes(page_of(world, "a").html.replace(b"<main>", b"<main>" + script))
    tab.open(file.as_uri())
    assert tab.evaluate("window.ran") is None
    (complaint,) = tab.complaints()
    assert "Content Security Policy" in complaint


@pytest.mark.parametrize("count", [1, 2, 5, 9, 30])
def test_every_name_is_inside_the_drawing(world, tab, show, count):
    status = with_members(collect_status(world.host("a")), count, "database-frankfurt")
    show(page_of(world, "a", status), width=PHONE)
    (frame,) = tab.each("#drawing", EDGES)
    names = tab.each("#drawing .name", EDGES)
    assert len(names) == count
    assert all(is_inside(name, frame) for name in names)
    cards = tab.each("#drawing .member rect", EDGES)
    assert all(map(is_inside, names, cards))
    assert not tab.evaluate(IS_TOO_WIDE)


@pytest.mark.parametrize("width", [320, 530, 861, 1090])
def test_the_table_of_members_fits_its_section_at_every_change_of_layout(world, tab, show, width):
    show(page_of(world, "a", with_members(collect_status(world.host("a")), 5)), width=width)
    (section,) = tab.each("#members", EDGES)
    (table,) = tab.each("#members table", EDGES)
    assert is_inside(table, section)
    assert not tab.evaluate(IS_TOO_WIDE)


def test_the_path_to_a_suspect_member_is_not_green(world, tab, show):
    collect_status(world.host("a"))
    world.off("c", seconds=0)
    show(page_of(world, "a"))
    assert tab.each("#drawing .member.suspect .name") == ["c"]
    red, green, _ = color(tab, "#drawing .line.suspect", "stroke")
    assert red > green


def test_the_page_reloads_itself(world, tab, show):
    host = world.host("a")
    status = collect_status(host)
    show(html.status_page(status, backups.Backups(), host.clock.now(), refresh_seconds=1))
    later = replace(status, verdict=replace(status.verdict, members_up=2))
    show.server.publish(page_of(world, "a", later))
    for _ in range(10):  # On a slow machine, a reload may come before the new page.
        tab.wait_for_load()
        if tab.each("meta[http-equiv=refresh]") == []:
            break
    assert tab.each("#verdict p")[0].endswith("2 of 3 members up.")


def test_the_live_page_reloads_into_the_error_page_and_back(world, tab, show):
    host = world.host("a")
    live = html.status_page(collect_status(host), backups.Backups(), host.clock.now(), 1)
    error = Refused("rule", "cannot read `a-file`", "run `keel mesh up --moved` to repair it")
    show(live, width=PHONE)
    show.server.publish(html.error_page(error, host.clock.now(), 1))
    assert reloads_to(tab, "The status is unknown.")
    assert tab.each("#verdict p, .command") == ["cannot read a-file", "keel mesh up --moved"]
    assert not tab.evaluate(IS_TOO_WIDE)
    show.server.publish(live)
    assert reloads_to(tab, "etcd takes writes and tolerates 1 failure.")


def reloads_to(tab, heading):
    for _ in range(10):
        tab.wait_for_load()
        if tab.each("h1") == [heading]:
            return True
    return False


def test_the_replacement_of_a_lost_majority_is_on_the_first_screen_of_a_phone(tmp_path, tab, show):
    five = five_voters(tmp_path)
    for name in "cde":
        lose(five, name)
    five.timers("a", "b", seconds=500, rounds=2)
    show(page_of(five, "a"), width=PHONE)
    assert tab.each("h1") == ["etcd takes no writes from this node."]
    commands = tab.each("#warnings li > .remedy .command")
    assert commands == ["keel mesh status", "keel mesh replace c d e --key FILE"]
    *_, bottom = tab.each("#warnings li > .remedy", EDGES)[0]
    assert bottom < PHONE_HEIGHT


@pytest.mark.parametrize("padding", range(0, 14, 2))
def test_no_option_breaks_at_a_hyphen(world, tab, show, padding):
    command = f"keel mesh {'x' * (12 + padding)} --without-checksum --only-missing rotate-key"
    error = Refused("rule", f"`{command}` has failed", f"run `{command}`")
    show(html.error_page(error, world.host("a").clock.now(), 0), width=PHONE)
    assert tab.each("code") == [command, command]
    assert tab.each("code", BROKEN_WORDS) == [[], []]
