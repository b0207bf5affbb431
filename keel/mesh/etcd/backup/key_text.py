"""Finds a private key in the text of a key file. This module is pure.

A key that comes back from a password manager or a mail may be on one line, quoted, wrapped, or
between a title and a signature. So keel drops every character that cannot be a part of a key, and
finds the key by its markers and its length.

Invariants:
* No character of a key is guessed. An age key counts only if its checksum matches.
* The time is proportional to the length of the text.
"""

import base64
import re

from keel.spec.recipient import BECH32_DIGITS, bech32_digits
from keel.values.types import Secret

DAMAGED = "is damaged, or is a type of key that age rejects"
MAX_SEALING_KEYS = 8
PEM_COLUMNS = 64

_ESCAPES = re.compile(r"\\[nrt]|</?(?:br|p|div) ?/?>|&(?:nbsp|quot|gt);|=\r?\n")
"""Line breaks and quotes as JSON, HTML and quoted-printable write them."""
_DASHES = re.compile("[\u2010-\u2015\u2212]")
_NOT_IN_A_KEY = re.compile(r"[^A-Za-z0-9+/=-]")
_AGE_PREFIX = "age-secret-key-"
_AGE_KEY = re.compile(rf"agesecretkey1(?=([a-z0-9]{{{BECH32_DIGITS}}}))")
_PEM = re.compile(r"BEGIN([A-Z]{0,10})PRIVATEKEY-++([^-]++)-++END")
_SEALING_KEY = re.compile(r"[A-Za-z0-9+/]{43}(?==)")
_LOCKED = re.compile(r"^age-encryption|BEGINAGEENCRYPTED|AGE-PLUGIN-|Proc-Type4ENCRYPTED")


def age_identities(text: str) -> Secret | None:
    """Return the intact age keys, one on each line."""
    found = dict.fromkeys(_AGE_KEY.findall(_letters_and_digits(text)))
    keys = [f"{_AGE_PREFIX}1{key}\n" for key in found if bech32_digits(_AGE_PREFIX.encode(), key)]
    return Secret("".join(keys).upper().encode()) if keys else None


def ssh_identity(text: str) -> Secret | None:
    """Return the first SSH key, as ssh-keygen writes it."""
    match = _PEM.search(_squeezed(text))
    if match is None:
        return None
    label = f"{match[1]} PRIVATE KEY".strip()
    body = match[2].replace("=", "")
    body += "=" * (-len(body) % 4)  # the padding may have looked like a mail's line break
    lines = [body[start : start + PEM_COLUMNS] for start in range(0, len(body), PEM_COLUMNS)]
    return Secret(
        "\n".join((f"-----BEGIN {label}-----", *lines, f"-----END {label}-----\n")).encode()
    )


def sealing_keys(text: str) -> list[Secret]:
    """Return what may be the key of a .sealed copy. Such a key has no marker and no
    checksum, so only an attempt to decrypt tells it from a public key in the same text."""
    if has_marker(text):
        return []
    # The key ends in `=`, so `=` before a line break is either that end or a mail's line break.
    found = dict.fromkeys(_SEALING_KEY.findall(f"{_squeezed(text)}.{_squeezed(text, ends='=')}"))
    return [Secret(base64.b64decode(f"{key}=")) for key in list(found)[:MAX_SEALING_KEYS]]


def has_marker(text: str) -> bool:
    """Whether the text has the beginning of an age key or an SSH key, which may be damaged."""
    return bool(re.search("agesecretkey|begin[a-z]{0,10}privatekey", _letters_and_digits(text)))


def is_locked(text: str) -> bool:
    """Whether the text shows that a key needs a passphrase or a plugin. OpenSSH's does not."""
    return bool(_LOCKED.search(_squeezed(text)))


def _squeezed(text: str, *, ends: str = "") -> str:
    """Keep only dashes and the characters of base64. `ends` replaces each `=` at a line's end."""
    text = _ESCAPES.sub(lambda match: ends if match[0][0] == "=" else "", text)
    return _NOT_IN_A_KEY.sub("", _DASHES.sub("-", text.replace("=3D", "=")))


def _letters_and_digits(text: str) -> str:
    return re.sub("[^a-z0-9]", "", _squeezed(text).lower())
