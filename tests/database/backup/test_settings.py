"""From the inventory's variables to pgBackRest's configuration."""

from pathlib import Path

import pytest

from keel_postgresql.backup import settings
from keel_postgresql.host import Failure
from tests.database.backup.samples_kit import VARIABLES
from tests.database.fakes.host import FakeHost


@pytest.fixture
def rendered(tmp_path):
    def render(**changes):
        files = settings.render(FakeHost(tmp_path), VARIABLES | changes, Path("/etc"))
        return {path.name: text for path, text in files.items()}

    return render


def test_the_configuration_keeps_odd_characters_and_pins_the_server(rendered):
    files = rendered()
    assert "\nrepo1-cipher-pass=a #=;'\"\\$b\nrepo1" in files["pgbackrest.conf"]
    assert files["known_hosts"] == "[2001:db8::1]:23 ssh-ed25519 AAAAC3\n"


def test_an_s3_url_names_the_endpoint_the_bucket_and_the_path(rendered):
    lines = rendered(repository="s3://store:9000/pail/a/b")["pgbackrest.conf"].splitlines()
    assert {"repo1-s3-endpoint=store:9000", "repo1-s3-bucket=pail", "repo1-path=/a/b"} < set(lines)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("repository", "sftp://me:hidden@store/keel"),
        ("repository", "sftp://me@store:hidden"),
        ("repository", "s3://bucket"),
        ("repository", "backups"),
        ("passphrase", ""),
        ("passphrase", 1234),
        ("passphrase", "hidden "),
        ("passphrase", "hidden\nrepo1-path=/"),
        ("host_keys", "SHA256:abc"),
        ("keep_days", 0),
        ("archive_seconds", "5min"),
        ("queue_mb", "4GB"),
        ("options", {"archive-push-queue-max": "1GB"}),
        ("options", {"a": "hidden\nb"}),
    ],
)
def test_a_refusal_names_the_variable_and_not_its_value(rendered, name, value):
    with pytest.raises(Failure, match=f"postgresql_backup_{name}") as refusal:
        rendered(**{name: value})
    assert "hidden" not in str(refusal.value)


def test_only_a_directory_needs_a_mount(rendered):
    assert settings.local_path(rendered(repository="/mnt/a=b")["pgbackrest.conf"]) == "/mnt/a=b"
    assert settings.local_path(rendered()["pgbackrest.conf"]) == ""


def test_the_word_no_is_answered_with_the_word_none(rendered):
    with pytest.raises(Failure, match="write the word none"):
        rendered(repository=False)
