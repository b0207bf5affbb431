"""`keel mesh page` and `keel mesh status --html`, on simulated nodes."""

import os
import re
import stat
from html import unescape

import pytest

from keel.cli.status import collect_status
from keel.results.errors import Exit
from keel.values.record_types import replace
from tests.fakes.page_server import SECRET
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_voters
from tests.flow.world import World
from tests.page.pages_kit import MARKUP, lose, page_of, page_with_markup

world = given(three_voters)


def text_of(html):
    body = html.decode().partition("<body>")[2]
    return " ".join(unescape(re.sub("<[^>]*>", "", body)).split())


def saved(world, name="a"):
    file = world.net.nodes[name].root / "page.html"
    assert typed(world, name, f"mesh status --html {file}")[0] == Exit.DONE
    return text_of(file.read_bytes())


@pytest.fixture
def file(world):
    return world.net.nodes["a"].root / "page.html"


def test_html_writes_the_page_and_still_prints_the_status(world, file):
    status, out, notes = typed(world, "a", f"mesh status --html {file}")
    assert (status, notes) == (Exit.DONE, [f"keel: wrote the page to {file}"])
    assert out.startswith("etcd takes writes and tolerates 1 failure. All is well.")
    assert "tolerates 1 failure.All is well. 3 of 3 members up." in text_of(file.read_bytes())
    assert b'http-equiv="refresh"' not in file.read_bytes()
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_html_replaces_an_earlier_page_and_keeps_its_mode(world, file):
    file.touch(mode=0o640)
    assert "All is well." in saved(world)
    lose(world, "c")
    assert typed(world, "a", f"mesh status --check --html {file}")[0] == Exit.DIFFERS
    assert "c is down" in text_of(file.read_bytes())
    assert stat.S_IMODE(file.stat().st_mode) == 0o640


def test_html_cannot_be_combined_with_watch(world, file):
    assert typed(world, "a", f"mesh status --watch --html {file}")[0] == Exit.USAGE


OTHER_FILES = {
    "text": lambda path: path.write_text("<!doctype html>\nmy own page\n"),
    "directory": os.mkdir,
    "pipe": os.mkfifo,
    "link": lambda path: path.symlink_to("nowhere"),
}


@pytest.mark.parametrize("kind", OTHER_FILES)
def test_html_replaces_no_other_file(world, file, kind):
    OTHER_FILES[kind](file)
    inode = file.lstat().st_ino
    status, error = document(world, "a", f"mesh status --html {file}")
    assert (status, error["rule"]) == (Exit.REFUSED, "page-file")
    assert file.lstat().st_ino == inode


def test_the_page_follows_the_mesh_until_ctrl_c(world):
    server = world.net.nodes["a"].page_server
    server.events.append(lambda: lose(world, "c"))
    status, out, notes = typed(world, "a", "mesh page")
    assert (status, out) == (Exit.DONE, f"http://127.0.0.1:4781/{SECRET}")
    assert "`ssh -L 4781:127.0.0.1:4781 SERVER`" in notes[-1]
    assert ["c is down" in text_of(page.html) for page in server.pages] == [False, False, True]
    assert b'<meta http-equiv="refresh" content="10">' in server.pages[0].html


def test_an_error_replaces_the_page_until_the_cause_is_fixed(world):
    node = world.net.nodes["a"]
    intact = node.paths.trust.read_bytes()
    node.page_server.events += [
        lambda: node.paths.trust.write_text("damaged"),
        lambda: node.paths.trust.write_bytes(intact),
    ]
    assert typed(world, "a", "mesh page")[0] == Exit.DONE
    *_, failed, fixed = (text_of(page.html) for page in node.page_server.pages)
    assert f"The status is unknown.{node.paths.trust}" in failed
    assert "All is well." in fixed


def test_the_page_is_not_served_outside_a_mesh(world):
    assert typed(world, "d", "mesh page")[0] == Exit.REFUSED
    assert world.net.nodes["d"].page_server.pages == []


def test_the_url_has_the_port_that_was_selected(world):
    url = f"http://127.0.0.1:49152/{SECRET}"
    assert document(world, "a", "mesh page --port 0") == (0, {"schema": "keel.page/1", "url": url})


@pytest.mark.parametrize("port", ["65536", "http", "0.0.0.0:80", "\u0663"])
def test_a_bad_port_is_a_usage_error(world, port):
    assert typed(world, "a", f"mesh page --port {port}")[0] == Exit.USAGE


def test_markup_is_escaped(world):
    html = page_with_markup(world, "a").html
    assert not re.search(rb"<(script|img|a|b id)\b", html)
    assert f"{MARKUP}server-05" in text_of(html)


def test_characters_that_hide_or_reorder_text_are_shown(world):
    status = collect_status(world.host("a"))
    status = replace(status, etcd=replace(status.etcd, signer="a\u202eb\x00\udcff"))
    assert r"a\u202eb\x00\udcff" in text_of(page_of(world, "a", status).html)


def test_the_page_shows_copies_but_not_the_arguments_of_their_commands(world):
    with world.host("a").paths.spec.open("a") as spec:
        spec.write("backup: {copies: [{type: command, argv: [/bin/far, my-password]}]}\n")
    assert re.search("/bin/far [0-9a-f]+ none yet", saved(world))
    assert typed(world, "a", "mesh etcd backup now")[0] == Exit.DONE
    text = saved(world)
    assert "Newest snapshot less than 2 minutes ago" in text
    assert "copied less than 2 minutes ago" in text
    assert "not encrypted" not in text
    assert "my-password" not in text


def test_a_damaged_list_of_copies_does_not_hide_the_status(world):
    copies = world.host("a").paths.snapshot_copies
    copies.parent.mkdir(exist_ok=True)
    copies.write_text("damaged")
    text = saved(world)
    assert "3 of 3 members up." in text
    assert f"The backups cannot be listed: {copies}" in text


def test_the_page_of_a_new_mesh_says_how_to_add_members(tmp_path):
    world = World(tmp_path)
    world.mesh("a")
    text = saved(world)
    assert "To add a member, run keel mesh invite." in text
    assert "There is no etcd cluster. A cluster needs three members" in text


def test_the_page_of_a_removed_node_has_no_members(world):
    status = collect_status(world.host("a"))
    status = replace(status, verdict=replace(status.verdict, removed=True))
    text = text_of(page_of(world, "a", status).html)
    assert "This node was removed from the mesh." in text
    assert "Members" not in text


def test_the_page_names_two_other_members_that_have_no_path(world):
    world.net.nodes["c"].units.stop("etcd.service")  # Two serving voters would cause a warning.
    typed(world, "b", "mesh remove c")
    assert "b has no path to c" in text_of(page_of(world, "a").html)
