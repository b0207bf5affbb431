"""Refusals on the wire: signed for an authenticated sender, plain for everybody else.

Their text ends up on a terminal, so it has to be short printable ASCII.
"""

import re
from collections.abc import Mapping

from msgspec import Struct, field

from keel import codec
from keel.errors import BadValue, KeelError, Refused

_RULE = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*")
_MAX_TEXT = 600
_SEE_THERE = "`keel mesh status` and `journalctl -u keel-channel` on that member say more"


class Refusal(Struct, frozen=True, kw_only=True):
    """Only the last release fills `details`, and nothing reads them."""

    rule: str
    text: str
    remedy: str
    details: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if any(text != _printable(text) for text in (self.text, self.remedy)):
            raise ValueError("a refusal is short printable ASCII text")
        if len(self.rule) > _MAX_TEXT or not _RULE.fullmatch(self.rule):
            raise ValueError("a refusal has a short rule in kebab case")

    def as_error(self) -> Refused:
        return Refused(self.rule, self.text, self.remedy)


class Plain(Struct, frozen=True, kw_only=True):
    """An unsigned refusal, which proves nothing."""

    code: str
    summary: str


def refusal_of(error: KeelError) -> Refusal:
    """The error as another node may see it."""
    generic = error.for_others_remedy or _SEE_THERE
    return Refusal(
        rule=error.rule,
        text=_printable(error.for_others or error.summary()),
        remedy=_printable(error.remedy() if error.for_others is None else generic),
    )


def plain(code: str, summary: str) -> bytes:
    return codec.dumps(Plain(code=code, summary=summary))


def parse_plain(raw: bytes) -> Plain | None:
    try:
        refusal = codec.loads(Plain, raw, max_bytes=4096)
    except BadValue:
        return None
    text = refusal.code + refusal.summary
    return refusal if text == _printable(text) else None


UNPROVEN_ANSWER = plain("refused", "the request was refused")
"""The answer of `/v1/join` to all who lack the invite's secret, whichever check they failed."""


def _printable(text: str) -> str:
    cut = text if len(text) <= _MAX_TEXT else text[: _MAX_TEXT - 3] + "..."
    return "".join(char if char.isascii() and char.isprintable() else "?" for char in cut)
