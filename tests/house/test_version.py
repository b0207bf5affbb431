from datetime import datetime
from email.utils import parsedate_to_datetime

import keel
from tests.house.docs_kit import REPOSITORY

CHANGELOG = REPOSITORY / "debian" / "changelog"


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


def test_every_release_with_a_required_action_is_in_the_news():
    entries = f"\n{CHANGELOG.read_text()}".split("\nkeel ")
    urgent = [entry.split()[0] for entry in entries if "[ Required actions ]" in entry]
    news = CHANGELOG.with_name("NEWS").read_text()
    assert "(0.7.0)" in urgent
    assert [version for version in urgent if f"keel {version} " not in news] == []
