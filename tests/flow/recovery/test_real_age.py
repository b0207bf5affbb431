"""The recovery key's seed, encrypted and decrypted by the real age."""

import shutil

import pytest

from keel.mesh.etcd.backup import encryption
from keel.results.errors import BadSignature, BadValue, Refused
from keel.values.types import Secret
from tests.flow.commands import typed
from tests.flow.recovery.age_kit import age_key, output_of, really, ssh_key
from tests.raises import raises

pytestmark = pytest.mark.programs

SEED = Secret(bytes(range(32)))


@pytest.fixture
def host(world):
    node = world.node("a", mode="cloud")
    node.proc.answers["age",] = node.proc.answers["age-keygen",] = really
    return node.host


@pytest.mark.parametrize("make", [age_key, ssh_key])
def test_only_the_right_key_decrypts_an_intact_secret(host, tmp_path, make):
    file, key = tmp_path / "secret", tmp_path / "key"
    file.write_bytes(encryption.encrypt_secret(host, SEED, make(key)))
    assert SEED.reveal() not in file.read_bytes()
    assert encryption.decrypt_secret(host, file, key).reveal() == SEED.reveal()
    for make_other in (age_key, ssh_key):
        make_other(other := tmp_path / make_other.__name__)
        with pytest.raises(BadSignature, match="cannot be decrypted with the key"):
            encryption.decrypt_secret(host, file, other)
    with pytest.raises(BadValue, match="wrong type of key"):
        encryption.decrypt_secret(host, file, tmp_path / "ssh_key.pub")
    file.write_bytes(file.read_bytes()[:-1])
    with pytest.raises(BadSignature, match="truncated or damaged"):
        encryption.decrypt_secret(host, file, key)


def test_an_ssh_key_with_a_passphrase_is_refused_and_a_copy_without_one_works(host, tmp_path):
    file, key = tmp_path / "secret", tmp_path / "key"
    file.write_bytes(encryption.encrypt_secret(host, SEED, ssh_key(key, "four random words")))
    with raises(Refused, "key-needs-terminal"):
        encryption.decrypt_secret(host, file, key)
    copy = shutil.copy(key, tmp_path / "copy")
    output_of("ssh-keygen", "-p", "-P", "four random words", "-N", "", "-f", copy)
    assert encryption.decrypt_secret(host, file, copy).reveal() == SEED.reveal()


def test_the_command_writes_a_file_that_age_accepts_as_a_key(world, host):
    world.create("a", has_key=False)
    key = host.paths.root / "recovery.key"
    assert typed(world, "a", f"mesh recovery-key {key}")[0] == 0
    recipient = world.loaded("a").view.recovery_key.recipient
    assert output_of("age-keygen", "-y", key).strip() == recipient
    assert typed(world, "a", f"mesh recovery-key --check {key}")[0] == 0
