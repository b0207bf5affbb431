"""A private key works in the forms in which password managers and mail return it."""

import json
import quopri
import re
import textwrap
import time

import pytest

from keel.mesh.etcd.backup import encryption, key_text
from keel.results.errors import Exit, Refused
from keel.values.types import Secret
from tests.earlier_release import make_sealing_key
from tests.fakes import age
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.restore_kit import snapshot
from tests.flow.etcd.backup.snapshots_kit import wants
from tests.flow.recovery.age_kit import age_key, output_of, really, ssh_key
from tests.flow.recovery.key_kit import key_file, keyed_cluster, recipient_at
from tests.raises import raises

world = given(keyed_cluster)


def wrapped(text, width=30):
    return "\n".join(part for line in text.splitlines() for part in textwrap.wrap(line, width))


FORMS = {
    "one-line": lambda text: " ".join(text.split()),
    "newlines-dropped": lambda text: text.replace("\n", ""),
    "quoted": lambda text: f'"{text.strip()}"',
    "typographic": lambda text: f"\u201c{text}\u201d".replace("-", "\u2011").replace(" ", "\xa0"),
    "json": lambda text: json.dumps({"notes": text.replace("\n", "\r\n")}),
    "csv": lambda text: f'name,notes\nkeel,"{text}"\n',
    "wrapped": wrapped,
    "reply": lambda text: "Ann wrote:\n" + textwrap.indent(wrapped(text), "> > "),
    "quoted-printable": lambda text: quopri.encodestring(" ".join(text.split()).encode()).decode(),
    "html": lambda text: "<p>" + wrapped(text).replace("\n", "<br />") + "</p>",
    "title": lambda text: f"Schl\xfcssel for keel\n\n{text}\nSent from my phone\n",
    "code-block": lambda text: f"```\n{text}```\n",
    "invisible": lambda text: "\u200b".join(text),
    "twice": lambda text: text + text,
}


def rsa_key(file, passphrase=""):
    output_of("ssh-keygen", "-t", "rsa", "-b", "2048", "-m", "PEM", "-N", passphrase, "-f", file)
    return " ".join(file.with_suffix(".pub").read_text().split()[:2])


def saved_in_each_form(key):
    text = key.read_text()
    variants = {name: form(text).encode() for name, form in FORMS.items()}
    variants["latin-1"] = FORMS["title"](text).encode("latin-1")
    for name, raw in variants.items():
        key.with_name(name).write_bytes(raw)
        yield key.with_name(name)


def copy_for(world, recipient):
    file = snapshot(world)
    encryption.encrypt(world.host("a"), file, recipient, copy := key_file(world, "copy"))
    return copy


@pytest.mark.programs
@pytest.mark.parametrize("make", [age_key, ssh_key, rsa_key])
def test_the_real_age_accepts_each_form(world, tmp_path, make):
    host, file, key = world.host("a"), tmp_path / "secret", tmp_path / "key"
    world.net.nodes["a"].proc.answers["age",] = really
    file.write_bytes(encryption.encrypt_secret(host, Secret(b"seed"), make(key)))
    for saved in saved_in_each_form(key):
        assert encryption.decrypt_secret(host, file, saved).reveal() == b"seed", saved.name


@pytest.mark.programs
@pytest.mark.parametrize("make", [ssh_key, rsa_key])
def test_a_passphrase_is_recognized_in_each_form(world, tmp_path, make):
    host, file, key = world.host("a"), tmp_path / "secret", tmp_path / "key"
    world.net.nodes["a"].proc.answers["age",] = really
    file.write_bytes(encryption.encrypt_secret(host, Secret(b"seed"), make(key, "four words")))
    for saved in saved_in_each_form(key):
        with raises(Refused, "key-needs-terminal"):
            encryption.decrypt_secret(host, file, saved)


def test_a_key_for_keel_s_own_format_works_in_each_form(world):
    host, key = world.host("a"), key_file(world, "backup.key")
    copy = copy_for(world, make_sealing_key(host, key))
    for saved in saved_in_each_form(key):
        encryption.decrypt(host, copy, saved, saved.with_suffix(".db"))


@pytest.mark.simulated_hours
@pytest.mark.parametrize(
    "line",
    [
        "mesh recovery-key --check {key}",
        "mesh recovery-key {new} --replace --key {key}",
        "mesh remove c --key {key}",
        "mesh replace c --key {key} --yes",
        "mesh etcd restore {copy} --key {key}",
        "mesh etcd backup open {copy} --key {key} --to {new}",
    ],
)
def test_each_command_accepts_a_pasted_recovery_key(world, line):
    key, copy = key_file(world), copy_for(world, recipient_at(world, "a"))
    key.write_text(FORMS["reply"](FORMS["one-line"](key.read_text().lower())))
    if line.startswith("mesh replace"):
        world.off("c")
        world.net.clock.sleep(600)
    status, _, notes = typed(world, "a", line.format(key=key, copy=copy, new=key_file(world, "n")))
    assert status == Exit.DONE, notes


@pytest.mark.parametrize("damage", [lambda key: key[:-9], lambda key: key[:30] + key[31:] + "Q"])
def test_a_damaged_key_is_called_damaged_and_is_not_quoted(world, damage):
    file = key_file(world)
    key = file.read_text().split()[-1]
    file.write_text(f"{damage(key)}\nSent from my phone\n")
    _, answer = document(world, "a", f"mesh recovery-key --check {file}")
    assert answer["rule"] == "recovery-key-wrong"
    assert key_text.DAMAGED in json.dumps(answer)
    assert key[16:26] not in json.dumps(answer)


def test_the_right_key_is_found_among_others():
    first, second = (age.key_file(seed).decode().split()[-1] for seed in (b"1", b"2"))
    found = key_text.age_identities(f"old: {first[:-3]} {first}, new: {second}")
    assert found.reveal().decode().split() == [first, second]


@pytest.mark.parametrize(
    "piece", ["-", "A", "BEGIN", "AGE-SECRET-KEY-1", "BEGINPRIVATEKEY-", "<br "]
)
def test_the_largest_file_is_searched_quickly(piece):
    text = "BEGIN PRIVATE KEY" + piece * (encryption.MAX_KEY_BYTES // len(piece))
    start = time.process_time()
    assert not key_text.age_identities(text)
    assert not key_text.ssh_identity(text)
    assert not key_text.sealing_keys(text)
    assert time.process_time() - start < 2


def hints(world, copy):
    """The hints for no key, for a file without a key, and for another key."""
    empty, other = key_file(world, "empty"), key_file(world, "other")
    empty.write_text("hello")
    other.write_bytes(age.key_file(b"other"))
    lines = [f"mesh etcd restore {copy}"]
    for key in (empty, other):
        lines.append(f"mesh etcd restore {copy} --key {key}")
        lines.append(f"mesh etcd backup open {copy} --key {key} --to {key}.db")
    return [document(world, "a", line)[1]["remedy"] for line in lines]


def test_hints_name_the_recovery_key_if_the_spec_has_no_recipient(world):
    recipient = recipient_at(world, "a")
    for hint in hints(world, copy_for(world, recipient)):
        assert re.findall(r"age1\w+|backup\.recipient", hint) == [recipient]


def test_hints_name_the_recipient_of_the_spec(world):
    recipient = age.recipient_of(b"spec")
    wants(world, f"{{recipient: {recipient}}}")
    for hint in hints(world, copy_for(world, recipient)):
        assert re.findall(r"age1\w+|backup\.recipient", hint) == ["backup.recipient", recipient]


def test_hints_for_keel_s_own_format_never_name_the_recovery_key(world):
    recipient = make_sealing_key(world.host("a"), key_file(world, "backup.key"))
    for hint in hints(world, copy_for(world, recipient)):
        assert "backup.recipient" in hint
        assert "recovery key" not in hint
