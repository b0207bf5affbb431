"""Backup copies that are encrypted for age and SSH keys, tested with the real programs."""

from __future__ import annotations

import io
import os
import re
import stat
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from keel.entrypoints.composition_root import compose
from keel.mesh.etcd.backup import encryption
from keel.places.paths import Paths
from keel.ports import Host
from keel.results.errors import BadSignature, BadValue, Refused

DATA = os.urandom(200_000)  # several of age's chunks
KINDS = ("age", "ed25519", "rsa")
SAVED_AS: dict[str, Callable[[str], bytes]] = {
    "as-written": str.encode,
    "crlf-and-bom": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "utf-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "indented-below-a-comment": lambda text: f"\n# mine\n{text}".replace("\n", "\n  ").encode(),
    "no-last-newline": lambda text: text.rstrip().encode(),
}


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return compose(verbose=False, stderr=io.StringIO(), paths=Paths(tmp_path))


def output(*argv: str | Path) -> bytes:
    return subprocess.run(argv, check=True, capture_output=True).stdout


def make_key(file: Path, kind: str, passphrase: str = "") -> str:
    """Write a private key, and return its recipient."""
    if kind == "age":
        output("age-keygen", "-o", file)
        return output("age-keygen", "-y", file).decode().strip()
    output("ssh-keygen", "-q", "-t", kind, "-N", passphrase, "-f", file)
    return " ".join(file.with_suffix(".pub").read_text().split()[:2])


def make_copy(host: Host, directory: Path, recipient: str) -> Path:
    (directory / "snapshot").write_bytes(DATA)
    encryption.encrypt(host, directory / "snapshot", recipient, directory / "copy")
    return directory / "copy"


@pytest.mark.parametrize("kind", KINDS)
def test_age_and_keel_decrypt_a_copy_and_keel_accepts_any_encoding_of_the_key(
    host: Host, tmp_path: Path, kind: str
) -> None:
    key = tmp_path / "key"
    copy = make_copy(host, tmp_path, make_key(key, kind))
    assert output("age", "--decrypt", "-i", key, copy) == DATA
    assert encryption.is_encrypted(host, copy)
    for name, save in SAVED_AS.items():
        saved, opened = tmp_path / name, tmp_path / f"{name}.db"
        saved.write_bytes(save(key.read_text()))
        encryption.decrypt(host, copy, saved, opened)
        assert opened.read_bytes() == DATA
        assert stat.S_IMODE(opened.stat().st_mode) == 0o600


def test_an_armored_copy_is_decrypted(host: Host, tmp_path: Path) -> None:
    recipient = make_key(tmp_path / "key", "age")
    make_copy(host, tmp_path, recipient)
    armored = tmp_path / "armored"
    armored.write_bytes(output("age", "--armor", "-r", recipient, tmp_path / "snapshot"))
    encryption.decrypt(host, armored, tmp_path / "key", tmp_path / "opened")
    assert (tmp_path / "opened").read_bytes() == DATA


@pytest.mark.parametrize("kind", KINDS)
def test_each_cause_of_a_failure_is_named_and_leaves_no_file(
    host: Host, tmp_path: Path, kind: str
) -> None:
    key, other, out = tmp_path / "key", tmp_path / "other", tmp_path / "out"
    out.mkdir()
    copy = make_copy(host, tmp_path, make_key(key, kind))
    make_key(other, kind)
    with pytest.raises(BadSignature, match="cannot be decrypted with the key in"):
        encryption.decrypt(host, copy, other, out / "db")
    other.write_text(key.read_text()[:-40])
    with pytest.raises(BadValue, match="is damaged, or is a type of key that age rejects"):
        encryption.decrypt(host, copy, other, out / "db")
    for size in (len(DATA) // 2, 40):
        copy.write_bytes(copy.read_bytes()[:size])
        with pytest.raises(BadSignature, match="truncated or damaged"):
            encryption.decrypt(host, copy, key, out / "db")
    assert not list(out.iterdir())


@pytest.mark.parametrize("kind", KINDS[1:])
def test_the_hint_for_a_key_with_a_passphrase_works_on_a_terminal(
    host: Host, tmp_path: Path, kind: str
) -> None:
    key = tmp_path / "my key"
    copy = make_copy(host, tmp_path, make_key(key, kind, "open sesame"))
    with pytest.raises(Refused, match="needs a passphrase") as caught:
        encryption.decrypt(host, copy, key, tmp_path / "opened")
    (hint,) = re.findall("`(.*)`", caught.value.remedy())
    terminal = ["script", "--quiet", "--return", "--command", hint, "/dev/null"]
    subprocess.run(terminal, input=b"open sesame\n", cwd=tmp_path, check=True, timeout=120)
    assert (tmp_path / "snapshot.db").read_bytes() == DATA


def test_the_public_key_is_computed_from_the_private_key(host: Host, tmp_path: Path) -> None:
    key = tmp_path / "key"
    recipient = make_key(key, "age")
    assert encryption.age_public_key(host, key) == recipient
    key.write_text(key.read_text()[:-10])
    assert encryption.age_public_key(host, key) is None
    key.write_text(f"# public key: {recipient}\n")
    assert encryption.age_public_key(host, key) is None
