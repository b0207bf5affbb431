"""The manual agrees with the code."""

import functools
import os
import re

import pytest

from keel.mesh.monitoring.alerting import blackout
from keel.mesh.monitoring.problems.catalog import WARNINGS
from keel.results import errors
from keel.spec.model import Spec
from keel.spec.parse import as_document
from tests.conventions.docs_kit import DOCS, REPOSITORY, raised_rules
from tests.conventions.terminal_picture import status_picture

TROUBLE = DOCS / "trouble.md"
REFERENCE = DOCS / "reference.md"
MONITORING = DOCS / "reference-monitoring.md"
REASON = re.compile(r"[a-z0-9]+(-[a-z0-9]+)+")


def error_classes(root):
    for child in root.__subclasses__():
        yield child
        yield from error_classes(child)


@functools.cache
def in_code():
    alerts = {*WARNINGS, blackout.CODE}
    return raised_rules() | alerts | {error.code for error in error_classes(errors.KeelError)}


def chapters():
    """Return the heading and the text of each chapter of trouble.md."""
    found = re.split(r"^### (.+)$", TROUBLE.read_text(), flags=re.MULTILINE)[1:]
    return list(zip(found[::2], found[1::2], strict=True))


def test_every_warning_has_a_chapter_and_no_chapter_is_stale():
    """A refusal has a chapter only if its hint is not enough."""
    names = [name for name, _ in chapters()]
    assert sorted(set(names)) == sorted(names)
    missing = sorted(set(WARNINGS) - set(names))
    stale = sorted(set(names) - in_code())
    assert not missing, f"docs/trouble.md lacks ### {', ### '.join(missing)}"
    assert not stale, f"the code no longer says ### {', ### '.join(stale)} of docs/trouble.md"
    assert not [name for name, text in chapters() if len(text.strip()) < 20]


def test_reasons_are_lower_case_words_with_hyphens():
    classes = {error.code for error in error_classes(errors.KeelError)}
    odd = {code for code in in_code() - classes if not REASON.fullmatch(code) and "-" in code}
    assert not odd


def test_error_codes_are_unique_and_have_a_known_exit():
    found = list(error_classes(errors.KeelError))
    assert len({error.code for error in found}) == len(found)
    assert all(isinstance(error.exit, errors.Exit) for error in found)


def test_the_reference_has_every_error_with_its_exit_status():
    page = (DOCS / "json.md").read_text()
    listed = re.findall(r"^\| `([a-z-]+)` \| (\d+) \|", page, flags=re.MULTILINE)
    errors_there = {error.code: str(int(error.exit)) for error in error_classes(errors.KeelError)}
    assert dict(listed) == errors_there


def test_the_reference_has_every_exit_status():
    listed = re.findall(r"^\| (\d+) \|", REFERENCE.read_text(), flags=re.MULTILINE)
    assert listed == [str(int(status)) for status in errors.Exit]


def settings(section, path=""):
    for key, value in section.items():
        if isinstance(value, dict):
            yield from settings(value, f"{path}{key}.")
        else:
            yield f"{path}{key}", str(value)


def test_the_reference_has_every_setting_with_its_default():
    chapter = (DOCS / "spec.md").read_text().partition("\n## ")[0]
    listed = re.findall(r"^\| `([a-z][a-z0-9_.]+)` \| (.+?) \|", chapter, flags=re.MULTILINE)
    told = {path: default.strip("`") for path, default in listed if "." in path}
    assert (told.pop("node.name"), told.pop("backup.recipient")) == ("the host name", "none")
    assert told.pop("monitor.heartbeat") == told.pop("network.ipv4_range") == "none"
    assert told.pop("node.site") == "a guess"
    assert told.pop("monitor.metrics_directory") == "Debian's"
    assert told == dict(settings(as_document(Spec())))


def test_the_manual_lists_exactly_the_alerts_that_are_raised_immediately():
    told = re.search(r"alerts at once:\s(.*?)\.\s", MONITORING.read_text(), flags=re.DOTALL)
    assert told
    at_once = {code for code, entry in WARNINGS.items() if not entry.delay}
    assert set(re.findall(r"\(trouble\.md#([a-z-]+)\)", told[1])) == at_once


def test_the_manual_names_every_gauge_and_no_other():
    made = {
        name
        for path in (REPOSITORY / "keel/mesh").rglob("*.py")
        for name in re.findall(r'"(keel_[a-z_]+)"', path.read_text())
    }
    chapter = MONITORING.read_text().partition("\n## Metrics\n")[2].partition("\n##")[0]
    assert set(re.findall(r"`(keel_[a-z_]+)", chapter)) == made


def test_no_text_advises_etcdctl_where_keel_has_a_command():
    """Unlike `defrag` and `leader`, etcdctl's commands can let an alarm return or miss a member."""
    told = [REPOSITORY / "README.md", *DOCS.glob("*.md"), *(REPOSITORY / "debian").rglob("*.yml")]
    told += (REPOSITORY / "keel").rglob("*.py")
    own = re.compile(r"etcdctl (?:compact|defrag|alarm|move-leader)")
    assert {str(path): found for path in told if (found := own.findall(path.read_text()))} == {}


def test_ansible_installs_the_apt_preferences_of_the_manual():
    preferences = (REPOSITORY / "ansible/roles/keel/files/keel.pref").read_text()
    assert f"keel.pref <<EOF\n{preferences}EOF\n" in (DOCS / "install.md").read_text()


def test_the_index_lists_every_page():
    pages = {page.name for page in DOCS.glob("*.md")} - {"index.md"}
    index = (DOCS / "index.md").read_text()
    assert set(re.findall(r"^\| \[.+?\]\(([\w-]+\.md)\)", index, flags=re.MULTILINE)) == pages


@pytest.mark.simulated_hours
def test_the_readme_s_picture_shows_what_the_status_prints(tmp_path):
    picture, file = status_picture(tmp_path), DOCS / "status.svg"
    if os.environ.get("KEEL_GOLDEN") == "write":
        file.write_text(picture)
    assert picture == file.read_text(), "run `make screenshot`"
