"""Reads backup.recipient: the public key that copies of snapshots are encrypted to.

A key that is accepted here can be encrypted to, so a bad key is found by `keel spec check` and not
by the nightly copy. No message contains the value, because people paste private keys by mistake.
"""

import base64
import re
from enum import StrEnum

import nacl.exceptions
from nacl import bindings

from keel.values.types import parse_wg_key

KEY_BYTES = 32
MIN_RSA_BITS = 2048  # age refuses smaller keys
BECH32_DIGITS = 58  # 32 bytes, four zero bits and a checksum
_BECH32_ALPHABET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_BECH32_GENERATOR = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_PRIVATE = re.compile(r"AGE-SECRET-KEY-|AGE-PLUGIN-|PRIVATE KEY-----|PuTTY-User-Key-File", re.I)
_SSH_KEY = re.compile(r"(?:^|\s)((?:sk-)?(?:ssh|ecdsa)-[\w@.-]+)\s+(AAAA\S*)")
_EXPECTED = "expected one public key: an age key (age1...), or an SSH key (ssh-ed25519 or ssh-rsa)"
_DAMAGED = "the key is incomplete or has a typing error. Copy the public key again"


class Format(StrEnum):
    """The format of an encrypted copy. The value is the suffix of the copy's name."""

    SEALED = "sealed"
    AGE = "age"


def format_for(recipient: str) -> Format:
    """The format of the copies for a recipient that `parse_recipient` returned."""
    return Format.SEALED if _is_sealed(recipient) else Format.AGE


def parse_recipient(text: str) -> str:
    """Return the key in its canonical form, or raise ValueError with the cause.

    The canonical form has no blanks at either end, and no comment after an SSH key.
    """
    text = text.strip()
    if _PRIVATE.search(text):
        raise ValueError(
            "this is a private key. Replace it with its public key, which "
            "`age-keygen -y FILE` or `ssh-keygen -y -f FILE` prints"
        )
    if text.startswith("---- BEGIN SSH2"):
        raise ValueError("convert the key to OpenSSH's format with `ssh-keygen -i -f FILE`")
    ssh_keys = _SSH_KEY.findall(text)
    if len(ssh_keys) + len(re.findall(r"\bage1\w{58}", text)) > 1:
        raise ValueError("there are several keys, and keel encrypts to one key only")
    if ssh_keys:
        return _ssh_key(*ssh_keys[0])
    if _is_sealed(text):
        _check_x25519(base64.b64decode(text))
        return text
    if text.lower().startswith("age1"):
        return _age_key(text.lower())
    raise ValueError(_EXPECTED)


def _is_sealed(text: str) -> bool:
    try:
        parse_wg_key(text)
    except ValueError:
        return False
    return True


def _check_x25519(key: bytes) -> None:
    """Nothing can be encrypted to a point of small order, such as all zeros."""
    try:
        bindings.crypto_scalarmult(bytes(range(KEY_BYTES)), key)
    except nacl.exceptions.CryptoError as error:
        raise ValueError(_DAMAGED) from error


def _age_key(text: str) -> str:
    """Bech32 (BIP 173) with the prefix `age`: 32 bytes, four zero bits and a checksum."""
    if re.match(r"age1[a-z-]+1[a-z0-9]{58}", text):
        raise ValueError("keys of age plugins are not supported. Use a key from `age-keygen`")
    if (digits := bech32_digits(b"age", text.removeprefix("age1"))) is None:
        raise ValueError(_DAMAGED)
    key, padding = divmod(int("".join(f"{digit:05b}" for digit in digits[:-6]), 2), 16)
    if padding:
        raise ValueError(_DAMAGED)
    _check_x25519(key.to_bytes(KEY_BYTES))
    return text


def bech32_digits(prefix: bytes, text: str) -> list[int] | None:
    """Decode the lower-case text that follows an age key's prefix. None if the text is damaged."""
    digits = [_BECH32_ALPHABET.find(char) for char in text]
    if len(digits) != BECH32_DIGITS or -1 in digits or _bech32_checksum(prefix, digits) != 1:
        return None
    return digits


def _bech32_checksum(prefix: bytes, digits: list[int]) -> int:
    checksum = 1
    for digit in (*(byte >> 5 for byte in prefix), 0, *(byte & 31 for byte in prefix), *digits):
        top, checksum = checksum >> 25, (checksum & 0x1FFFFFF) << 5 ^ digit
        for bit, generator in enumerate(_BECH32_GENERATOR):
            if top >> bit & 1:
                checksum ^= generator
    return checksum


def _ssh_key(kind: str, encoded: str) -> str:
    """Check a key from a line of a .pub or authorized_keys file."""
    if kind not in ("ssh-ed25519", "ssh-rsa"):
        raise ValueError("age cannot encrypt to this type of SSH key. Use ssh-ed25519 or ssh-rsa")
    try:
        fields = _ssh_fields(base64.b64decode(encoded, validate=True))
    except ValueError as error:
        raise ValueError(_DAMAGED) from error
    match kind, fields:
        case "ssh-ed25519", [b"ssh-ed25519", key] if len(key) == KEY_BYTES:
            if not bindings.crypto_core_ed25519_is_valid_point(key):
                raise ValueError(_DAMAGED)
        case "ssh-rsa", [b"ssh-rsa", _, modulus]:
            if int.from_bytes(modulus).bit_length() < MIN_RSA_BITS:
                raise ValueError(f"age needs an RSA key of at least {MIN_RSA_BITS} bits")
        case _:
            raise ValueError(_DAMAGED)
    return f"{kind} {encoded}"


def _ssh_fields(data: bytes) -> list[bytes]:
    """Split the data into the strings of RFC 4251. Each begins with its length in four bytes."""
    fields = []
    while data:
        end = 4 + int.from_bytes(data[:4])
        if end > len(data):
            raise ValueError("truncated")
        fields.append(data[4:end])
        data = data[end:]
    return fields
