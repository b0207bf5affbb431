"""`age` and `age-keygen` for simulated nodes. The keys are real, and the file format is not.

netns/etcd/test_age.py and the scenarios use the real programs."""

import hashlib
from pathlib import Path

from keel.mesh.membership.key_pairs import seal, unseal, wg_pair
from keel.mesh.node import key_file as node_key_file, launcher
from keel.ports import Completed, Random
from keel.results.errors import BadSignature
from keel.spec import recipient
from keel.values.types import Secret, WgKey
from tests.fakes.machine import Call

MAGIC = b"age-encryption.org/v1\n"
PRIVATE = "AGE-SECRET-KEY-1"
ALPHABET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
LOOK = launcher.command_line(
    ("/bin/sh", "-c", node_key_file.COUNT),
    description=node_key_file.DESCRIPTION,
    seconds=node_key_file.LOOK_SECONDS,
    options=("--pipe",),
)
"""The start of the command with which keel looks for the file of the recovery key."""


def look(call: Call) -> bytes:
    *_, path, public_key = (word.replace("$$", "$") for word in call.argv)
    lines = Path(path).read_bytes().splitlines() if Path(path).is_file() else []
    return b"%d\n" % sum(public_key.encode() in line for line in lines)


def key_file(seed: bytes) -> bytes:
    private = _bech32("age-secret-key-", _key_of(seed)).upper()
    return f"# public key: {recipient_of(seed)}\n{private}\n".encode()


def recipient_of(seed: bytes) -> str:
    """A well-formed age recipient."""
    return _bech32("age", hashlib.sha256(_key_of(seed)).digest())


def _key_of(seed: bytes) -> bytes:
    """A key has 32 bytes. A test may name one by a word."""
    return seed if len(seed) == 32 else hashlib.sha256(seed).digest()


def _bech32(prefix: str, key: bytes) -> str:
    number = int.from_bytes(key) << 4
    digits = [number >> shift & 31 for shift in range(255, -1, -5)]
    checksum = recipient._bech32_checksum(prefix.encode(), [*digits, 0, 0, 0, 0, 0, 0]) ^ 1
    digits += [checksum >> shift & 31 for shift in range(25, -1, -5)]
    return f"{prefix}1" + "".join(ALPHABET[digit] for digit in digits)


def keygen(random: Random, call: Call) -> bytes | Completed:
    if "-y" not in call.argv:
        return key_file(random.bytes(32))
    seed = _seed_in(call.stdin)
    if len(seed) != 32:
        return Completed(returncode=1, stdout=b"", stderr=b"age-keygen: error: failed to parse")
    return f"{recipient_of(seed)}\n".encode()


def _seed_in(identity: bytes) -> bytes:
    """Returns b"" unless the text is one intact key."""
    text = identity.decode().strip().removeprefix(PRIVATE).lower()
    digits = recipient.bech32_digits(b"age-secret-key-", text)
    return int("".join(f"{one:05b}" for one in digits)[:256], 2).to_bytes(32) if digits else b""


def age(call: Call) -> bytes | Completed:
    if "--version" in call.argv:
        return b"1.1.1\n"
    options = dict(word.split("=", 1) for word in call.argv if "=" in word)
    source = Path(call.argv[-1]).read_bytes() if "--" in call.argv else call.stdin
    if "--encrypt" in call.argv:
        result = MAGIC + seal(_public(options["--recipient"]), source)
    else:
        seed = _seed_in(call.stdin)
        try:
            result = unseal(_private(recipient_of(seed)), source.removeprefix(MAGIC))
        except BadSignature:
            error = b"age: error: no identity matched any of the recipients"
            return Completed(returncode=1, stdout=b"", stderr=error)
    if "--output" not in options:
        return result
    Path(options["--output"]).write_bytes(result)
    return b""


def _private(public_key: str) -> Secret:
    return wg_pair(Secret(hashlib.sha256(public_key.encode()).digest())).private


def _public(public_key: str) -> WgKey:
    return wg_pair(_private(public_key)).public
