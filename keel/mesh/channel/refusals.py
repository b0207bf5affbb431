"""The form of refusals in the channel. Only a refusal for an authenticated sender is signed.

The text of a refusal is printed on a terminal, so it must be short printable ASCII.
"""

import re

from msgspec import Struct

from keel.formats import codec
from keel.results.errors import BadValue, KeelError, Refused

_RULE = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*")
_MAX_TEXT = 600
_DEFAULT_REMEDY = (
    "run `keel mesh status` and `journalctl -u keel-channel` on that member. Fix the problem that"
    " they show, then try again"
)


class Refusal(Struct, frozen=True, kw_only=True):
    """The content of a signed refusal."""

    rule: str
    text: str
    remedy: str

    def __post_init__(self) -> None:
        if any(text != _printable(text) for text in (self.text, self.remedy)):
            raise ValueError("the text of a refusal must be short printable ASCII")
        if len(self.rule) > _MAX_TEXT or not _RULE.fullmatch(self.rule):
            raise ValueError("the rule of a refusal must be short and in kebab case")

    def as_error(self) -> Refused:
        return Refused(self.rule, self.text, self.remedy)


class Plain(Struct, frozen=True, kw_only=True):
    """An unsigned refusal. Its origin cannot be verified."""

    code: str
    summary: str


def refusal_of(error: KeelError) -> Refusal:
    """Return the part of an error that another node may see."""
    generic = error.for_others_remedy or _DEFAULT_REMEDY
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
"""The answer of `/v1/join` to a sender without the invite's secret, whichever check has failed."""


def _printable(text: str) -> str:
    cut = text if len(text) <= _MAX_TEXT else text[: _MAX_TEXT - 3] + "..."
    return "".join(char if char.isascii() and char.isprintable() else "?" for char in cut)
