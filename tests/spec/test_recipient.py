"""backup.recipient, with keys that age-keygen and ssh-keygen really made."""

import json
import subprocess

import pytest

from keel.results.errors import SpecError
from keel.spec.parse import as_document, parse_spec, render_spec
from keel.spec.recipient import Format, format_for

pytestmark = pytest.mark.programs

SEALED_KEY = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="
SSH_KEYS = {
    "ed25519": ("-t", "ed25519"),
    "rsa": ("-t", "rsa", "-b", "2048"),
    "small-rsa": ("-t", "rsa", "-b", "1024"),
    "ecdsa": ("-t", "ecdsa"),
}


def run(*argv):
    return subprocess.run(argv, input="", capture_output=True, text=True, check=True).stdout


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    """The text of each key file, by the file's name."""
    directory = tmp_path_factory.mktemp("keys")
    for name, options in SSH_KEYS.items():
        run("ssh-keygen", *options, "-N", "", "-C", "Ana's laptop", "-f", directory / name)
    run("age-keygen", "-o", directory / "age")
    run("age-keygen", "-y", "-o", directory / "age.pub", directory / "age")
    texts = {path.name: path.read_text() for path in directory.iterdir()}
    return texts | {"rfc4716.pub": run("ssh-keygen", "-e", "-f", directory / "ed25519.pub")}


def spec_with(recipient):
    return parse_spec(f"backup: {{recipient: {json.dumps(recipient)}}}".encode())


def refusal(recipient):
    with pytest.raises(SpecError) as caught:
        spec_with(recipient)
    assert caught.value.where == "backup.recipient"
    return str(caught.value)


def test_a_key_of_backup_key_still_gives_sealed_copies():
    for key in (SEALED_KEY, "age1" + SEALED_KEY[4:]):
        assert spec_with(key).backup.recipient == key
        assert format_for(key) is Format.SEALED


@pytest.mark.parametrize("name", ["age.pub", "ed25519.pub", "rsa.pub"])
def test_age_encrypts_to_a_key_that_is_accepted(keys, name):
    spec = spec_with(keys[name])
    assert format_for(spec.backup.recipient) is Format.AGE
    assert "BEGIN AGE" in run("age", "--armor", "--recipient", spec.backup.recipient)
    assert as_document(parse_spec(render_spec(spec).encode())) == as_document(spec)


def test_other_spellings_give_the_same_key(keys):
    assert spec_with(f" {keys['age.pub'].upper()}") == spec_with(keys["age.pub"])
    assert spec_with(f'from="192.0.2.1" {keys["rsa.pub"]}') == spec_with(keys["rsa.pub"])


def test_every_mistyped_character_of_an_age_key_is_found(keys):
    key = keys["age.pub"].strip()
    for at in range(len("age1"), len(key)):
        other = "p" if key[at] == "q" else "q"
        assert "typing error" in refusal(key[:at] + other + key[at + 1 :])
        assert "incomplete" in refusal(key[:at])


def test_a_truncated_ssh_key_is_refused(keys):
    for name in ("ed25519.pub", "rsa.pub"):
        kind, encoded = keys[name].split()[:2]
        for end in range(4, len(encoded), 7):
            assert "incomplete" in refusal(f"{kind} {encoded[:end]}")


@pytest.mark.parametrize("name", ["age", "ed25519", "rsa"])
def test_a_private_key_is_refused_and_not_shown(keys, name):
    message = refusal(keys[name])
    assert "this is a private key" in message
    assert not [word for word in keys[name].split() if len(word) > 20 and word[:20] in message]


def test_a_key_that_cannot_be_encrypted_to_is_refused_with_the_cause(keys):
    assert "2048 bits" in refusal(keys["small-rsa.pub"])
    assert "ssh-ed25519 or ssh-rsa" in refusal(keys["ecdsa.pub"])
    assert "ssh-keygen -i" in refusal(keys["rfc4716.pub"])
    assert "several keys" in refusal(keys["age.pub"] + keys["ed25519.pub"])
    assert "plugins" in refusal("age1yubikey1" + 59 * "q")
    assert "typing error" in refusal(43 * "A" + "=")
    assert "expected one public key" in refusal("~/.ssh/id_ed25519.pub")
