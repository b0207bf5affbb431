"""The site of `make docs` in Chromium, which can reach no other host. Run `make docs-test`."""

import json
import re
import subprocess
from functools import partial
from pathlib import Path

import pytest

from tests.conventions.docs_kit import DOCS
from tests.conventions.site_search import read_queries, search, served_site, wait_for
from tests.page.chromium import PHONE, chromium

PAGES = ["index", *(f"docs/{one.stem}" for one in sorted(DOCS.glob("*.md")))]
LAPTOP = 1280
SHOWN_LINES = """(() => {
    const texts = document.createTreeWalker(e, NodeFilter.SHOW_TEXT), boxes = [];
    while (texts.nextNode()) {
        const range = document.createRange();
        range.selectNodeContents(texts.currentNode);
        boxes.push(...range.getClientRects());
    }
    return new Set(boxes.filter(box => box.width).map(box => box.top)).size;
})()"""
BROKEN_WORDS = r"""(() => {
    const texts = document.createTreeWalker(e, NodeFilter.SHOW_TEXT), broken = [];
    while (texts.nextNode()) {
        const text = texts.currentNode;
        const words = [/\S*-\S*/g, /(?<![\w-])--?\w[\w-]*/g].flatMap(
            wordOrOption => [...text.data.matchAll(wordOrOption)]);
        for (const word of words) {
            const range = document.createRange();
            range.setStart(text, word.index);
            range.setEnd(text, word.index + word[0].length);
            const tops = new Set([...range.getClientRects()].map(box => box.top));
            if (tops.size > 1) broken.push(word[0]);
        }
    }
    return broken;
})()"""
CONTRASTS = Path(__file__).with_name("contrasts.js").read_text()
FITS_A_PHONE = 30
QUERIES = Path(__file__).with_name("queries.txt")
ANSWERED_SHARE = 0.93


@pytest.fixture(scope="module")
def site():
    with served_site() as url:
        yield url


@pytest.fixture(scope="module")
def tab():
    with chromium() as opened:
        yield opened


@pytest.fixture
def new_tab():
    """The theme remembers the colors of the first visit, so such a test needs a new profile."""
    with chromium() as opened:
        yield opened


@pytest.fixture
def find(tab, site):
    """Each page builds the index anew, so the tests of the search stay on one page."""
    if tab.evaluate("location.href") != site:
        tab.open(site)
    return partial(search, tab, site)


def foreign_requests(tab, site):
    return [url for url in tab.requests() if not url.startswith(site)]


@pytest.mark.parametrize(
    ("words", "section"),
    [
        ("member-down", "trouble#member-down"),
        ("getting started", "mesh"),
        ("dropped table", "postgresql#getting-a-dropped-table-back"),
        ("planned maintenance", "monitoring#planned-maintenance"),
        ("logs", "trouble#logs"),
        ("token expired", "members#an-expired-or-lost-token"),
        ("LXC", "install#keel-inside-a-container"),
        ("Proxmox", "install#keel-inside-a-container"),
        ("run as non-root user", "applications#etcdctl"),
        ("take a machine out of the cluster", "members#remove"),
        ("firewal", "install#firewall"),
        ("uninstakl", "install#uninstall"),
        ("max_connections", "postgresql-settings"),
    ],
)
def test_the_search_finds_the_section(find, tab, site, words, section):
    assert section in find(words)
    assert foreign_requests(tab, site) == []


def test_small_words_and_punctuation_do_not_change_the_hits(find):
    assert find("How do I add a guest?") == find("add guest")


@pytest.mark.parametrize("word", ["server", "node", "host", "VPS"])
def test_a_synonym_finds_the_section_first(find, word):
    assert find(f"one of my {word}s is dead")[0] == "recovery#a-machine-is-dead"
    assert find(f"{word} was hacked")[0] == "recovery#a-machine-was-stolen"


@pytest.mark.parametrize("words", ["backups", "full disk", "reboot", "machines are dead for good"])
def test_the_database_comes_first_only_if_the_query_names_it(find, words):
    assert not any(hit.startswith("postgresql") for hit in find(words))
    assert find(f"postgres {words}")[0].startswith("postgresql")


@pytest.mark.parametrize("words", ["relay", "checks", "snapshots", "signs"])
def test_instructions_come_before_the_reference_and_the_design(find, words):
    assert not re.match("reference|commands|json|design|protocol", find(words)[0])


@pytest.mark.parametrize(("page", "heading"), [("trouble", r"\w+-[\w-]+"), ("commands", "keel .*")])
def test_each_code_and_each_command_finds_its_own_section_first(find, page, heading):
    names = re.findall(rf"^#+ ({heading})$", (DOCS / f"{page}.md").read_text(), flags=re.MULTILINE)
    assert names
    first = {name: find(name)[0] for name in names}
    assert first == {name: f"{page}#{name.replace(' ', '-')}" for name in names}


def test_the_search_answers_most_queries_of_an_operator(find):
    queries = read_queries(QUERIES)
    missed = {}
    for query, answers in queries:
        if answers.isdisjoint(hits := find(query)):
            missed[query] = hits
    assert 1 - len(missed) / len(queries) >= ANSWERED_SHARE, missed


def test_a_hit_names_its_page_and_marks_the_words_in_an_excerpt(tab, site):
    tab.open(f"{site}docs/design.html")
    search(tab, site, "rclone")
    first = ".md-search-result__item:first-child"
    assert tab.each(f"{first} small") == ["Backups"]
    assert "rclone" in tab.each(f"{first} p mark")
    search(tab, site, "damaged pages of postgres")
    assert tab.each(f"{first} small") == ["PostgreSQL: Repairs"]


@pytest.mark.parametrize("words", ["how do I", "?!", "qqqqzzzz", "<qqqq zzzz=(*"])
def test_a_query_without_a_known_word_finds_nothing(find, words):
    assert find(words) == []


def press(tab, element):
    """Click with the mouse, because only a person's action may write to the clipboard."""
    place = tab.evaluate(f"""{{
        {element}.scrollIntoView({{block: "center"}});
        const box = {element}.getBoundingClientRect();
        ({{x: box.x + box.width / 2, y: box.y + box.height / 2}});
    }}""")
    for kind in ("mousePressed", "mouseReleased"):
        tab._call("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **place)


def edit(tab, command):
    tab._call("Input.dispatchKeyEvent", type="keyDown", commands=[command])


def clipboard(tab):
    tab.evaluate("document.body.appendChild(document.createElement('textarea')).focus()")
    edit(tab, "paste")
    return tab.evaluate("document.activeElement.value")


def element_with(selector, text):
    elements = f"[...document.querySelectorAll({json.dumps(selector)})]"
    return f"{elements}.find(e => e.textContent.includes({json.dumps(text)}))"


@pytest.mark.parametrize("width", [LAPTOP, PHONE])
@pytest.mark.parametrize(
    ("page", "command"),
    [
        pytest.param("mesh", "keel mesh create", id="prompt"),
        pytest.param("mesh", 'eval "$(keel mesh etcd env)"', id="quotes"),
        pytest.param("applications", "cd laptop", id="prompt of a user"),
        pytest.param("monitoring", "keel mesh log --since 22:00", id="bare prompt"),
        pytest.param("members", "keel mesh rotate-key", id="output"),
        pytest.param("recovery", "keel mesh replace berlin oslo --key recovery.key", id="comment"),
        pytest.param("guests", r"sed -i '.*# phone.*conf", id="no comment"),
        pytest.param("network", r"docker run .*\\\n(.*\\\n)+.*IMAGE", id="continued lines"),
        pytest.param("postgresql", r"runuser .* \|\n.*", id="continued pipe"),
        pytest.param("postgresql-repair", r"runuser .* 'data=.*\n.*'", id="quoted lines"),
        pytest.param("install", r"cat >.*keel.pref <<EOF\n(.*\n)+?EOF", id="here-document"),
    ],
)
def test_a_button_copies_only_its_command(tab, site, page, command, width):
    source = (DOCS / f"{page}.md").read_text()
    if ".*" in command:
        command = re.search(command, source)[0]
    tab.open(f"{site}docs/{page}.html", width=width)
    press(tab, f"{element_with('.command', command)}.querySelector('button')")
    assert clipboard(tab) == command


def test_a_button_copies_a_whole_file(tab, site):
    tab.open(f"{site}docs/members.html")
    press(tab, f"{element_with('pre', 'site: home')}.querySelector('button')")
    assert clipboard(tab) == "node:\n  site: home"


def test_a_prompt_is_shown_but_not_selected(tab, site):
    tab.open(f"{site}docs/members.html")
    prompts = tab.each(".command", "getComputedStyle(e, '::before').content")
    assert prompts[:2] == ['"berlin# "', '"rome# "']
    tab.evaluate("getSelection().selectAllChildren(document.querySelector('article pre'))")
    edit(tab, "copy")
    assert clipboard(tab).splitlines() == ["keel mesh invite --wait", "keel mesh join"]


@pytest.mark.parametrize("page", PAGES)
def test_each_command_has_a_button_and_is_complete(tab, site, page):
    tab.open(f"{site}{page}.html")
    for command in tab.each(".command > button", "e.dataset.clipboardText"):
        shell = subprocess.run(["bash", "-n"], input=command, text=True, capture_output=True)
        assert shell.stderr == "", command
        assert not command.endswith("\\")
    others = "".join(tab.each("article pre:not(:has(.command))", "e.textContent"))
    is_command = r"^(?:\w+[#$] |keel (?!.*\[)|systemctl |apt-get |ansible-playbook ).*"
    assert re.findall(is_command, others, flags=re.MULTILINE) == []


def faint_parts(tab, scheme):
    """The limits are those of WCAG for text and for graphics."""
    shown = tab.evaluate("document.body.dataset.mdColorScheme")
    assert shown == {"light": "default", "dark": "slate"}[scheme]
    parts = [
        part for diagram in tab.each(".diagram > svg", f"({CONTRASTS})(e)") for part in diagram
    ]
    assert {kind for kind, _, _ in parts} == {"text", "line", "arrowhead"}
    return [part for part in parts if part[2] < (4.5 if part[0] == "text" else 3)]


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("page", ["design", "protocol"])
def test_the_diagrams_stand_out_from_the_page(new_tab, site, page, scheme):
    diagrams = (DOCS / f"{page}.md").read_text().count("```mermaid")
    assert diagrams
    new_tab.open(f"{site}docs/{page}.html", scheme=scheme)
    wait_for(lambda: new_tab.each(".diagram > svg", "e.clientHeight > 100") == [True] * diagrams)
    assert faint_parts(new_tab, scheme) == []
    assert foreign_requests(new_tab, site) == []


def test_a_diagram_follows_the_switch_of_the_colors(new_tab, site):
    new_tab.open(f"{site}docs/protocol.html")
    before = wait_for(lambda: new_tab.each(".diagram > svg", "e.id"))
    press(new_tab, "document.querySelector('[title=\"Use dark colors\"]')")
    wait_for(lambda: set(before).isdisjoint(new_tab.each(".diagram > svg", "e.id")))
    assert faint_parts(new_tab, "dark") == []


@pytest.mark.parametrize("page", PAGES)
def test_a_laptop_hides_no_part_of_a_command(tab, site, page):
    tab.open(f"{site}{page}.html", width=LAPTOP)
    is_cut = "e.scrollWidth > e.clientWidth + 1"
    texts = tab.each("article pre:not(.sample) > code", f"{is_cut} && e.textContent")
    assert [text for text in texts if text] == []


@pytest.mark.parametrize("width", [LAPTOP, PHONE])
@pytest.mark.parametrize("page", PAGES)
def test_no_line_ends_at_a_hyphen_of_code(tab, site, page, width):
    """On a phone a long word must break, but not in the name of an option."""
    tab.open(f"{site}{page}.html", width=width)
    broken = [word for words in tab.each("article code", BROKEN_WORDS) for word in words]
    if width == PHONE:
        broken = [
            one for one in broken if len(one) <= FITS_A_PHONE or re.fullmatch(r"-[\w-]+", one)
        ]
    assert broken == []


@pytest.mark.parametrize("width", [LAPTOP, PHONE])
@pytest.mark.parametrize(
    ("page", "text"),
    [
        ("index", "root certificate (10 years)"),
        ("docs/design", "entrypoints/"),
        ("docs/doctor", "RESULT"),
        ("docs/monitoring", "All is well."),
        ("docs/monitoring", "BEGIN"),
        ("docs/network", "RTT"),
        ("docs/reference-mesh", "ALLOWED-IPS"),
    ],
)
def test_a_diagram_or_a_sample_keeps_its_lines(tab, site, page, text, width):
    tab.open(f"{site}{page}.html", width=width)
    blocks = tab.each("article pre > code", f"[e.textContent, {SHOWN_LINES}]")
    ((sample, shown),) = (block for block in blocks if text in block[0])
    assert shown == len([line for line in sample.splitlines() if line])


@pytest.mark.parametrize("page", PAGES)
def test_a_phone_hides_no_command_and_no_column(tab, site, page):
    tab.open(f"{site}{page}.html", width=PHONE)
    assert tab.evaluate("document.documentElement.scrollWidth") == PHONE
    is_cut = f"e.getBoundingClientRect().right > {PHONE} || e.scrollWidth > e.clientWidth + 1"
    texts = tab.each("article :is(code, td):not(.sample > code)", f"({is_cut}) && e.textContent")
    assert [text for text in texts if text] == []


def test_a_phone_shows_the_heading_of_each_cell(tab, site):
    tab.open(f"{site}docs/trouble.html", width=PHONE)
    labels = tab.each("td", "getComputedStyle(e, '::before').content")
    assert labels[:3] == ['"what happened"', '"command"', '"where"']
