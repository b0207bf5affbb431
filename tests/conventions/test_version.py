import re
from datetime import datetime
from email.utils import parsedate_to_datetime

import keel
from tests.conventions.docs_kit import REPOSITORY

CHANGELOG = REPOSITORY / "debian" / "changelog"
COLLECTION = REPOSITORY / "ansible" / "CHANGELOG.md"


def test_the_build_time_is_the_date_of_the_changelog():
    signed = next(one for one in CHANGELOG.read_text().splitlines() if one.startswith(" -- "))
    packaged = parsedate_to_datetime(signed.partition(">  ")[2])
    assert datetime.fromisoformat(keel.BUILT) == packaged


def test_the_package_has_the_version_of_the_code():
    assert CHANGELOG.read_text().splitlines()[0].startswith(f"keel ({keel.VERSION}) ")


def test_the_ansible_collection_has_the_version_of_the_code():
    assert (
        f"version: {keel.VERSION}" in (REPOSITORY / "ansible/galaxy.yml").read_text().splitlines()
    )


def test_the_news_announce_the_last_release_with_a_required_action():
    """apt shows an entry of the news only if the entry is newer than the installed package."""
    entries = re.split(r"^keel \(", CHANGELOG.read_text(), flags=re.MULTILINE)
    entries += re.split(r"^## ", COLLECTION.read_text(), flags=re.MULTILINE)
    urgent = [re.match(r"[\d.]+", entry)[0] for entry in entries if "Required actions" in entry]
    last = max(urgent, key=lambda version: tuple(map(int, version.split("."))))
    news = CHANGELOG.with_name("NEWS").read_text()
    assert news.startswith(f"keel ({last}) ")
    assert "/usr/share/doc/keel/docs/upgrade-notes.md" in news
