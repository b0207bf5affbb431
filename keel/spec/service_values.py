"""Parses the texts in a service's declaration. Each function raises ValueError. Pure.

Invariants:
* A unit's name and a user's name have no character that a shell or a unit file would interpret.
* A check's path has no character that could end the line of an HTTP request.
* Each key has its member's name in it, so no two members hold the same key with their leases.
"""

import re

from keel.places.unit_names import ETCD_UNIT

MEMBER = "{member}"
MAX_KEY_CHARACTERS = 512
_UNIT = re.compile(r"\w[\w:.-]{0,99}(@[\w:.-]{1,99})?\.service", re.ASCII)
_OTHER_UNIT = re.compile(r".*\.(socket|target|timer|mount|scope|path|slice|container)")


def parse_unit(text: str) -> str:
    """As in systemctl, the suffix .service is optional."""
    unit = f"{text.removesuffix('.service')}.service"
    if not _UNIT.fullmatch(unit) or _OTHER_UNIT.fullmatch(text):
        raise ValueError("expected the name of a systemd service, such as shop.service")
    if unit == ETCD_UNIT or unit.startswith("keel-"):
        raise ValueError("keel manages this unit itself")
    return unit


def parse_path(text: str) -> str:
    if not re.fullmatch(r"/[!-~]{0,255}", text):
        raise ValueError(
            "expected the path of an HTTP request, such as /ready, with up to 256 characters and"
            " no spaces"
        )
    return text


def parse_user(text: str) -> str:
    if not re.fullmatch(r"\w[\w.-]{0,31}", text, re.ASCII):
        raise ValueError("expected the name or the numeric ID of a user")
    return text


def parse_key(text: str) -> str:
    if MEMBER not in text:
        raise ValueError(f"a key must contain {MEMBER}, so that each instance has its own key")
    if len(text) > MAX_KEY_CHARACTERS or not text.isprintable():
        raise ValueError(f"a key may have up to {MAX_KEY_CHARACTERS} printable characters")
    return text
