"""Writes alerts as one short message for chat services and phones. Pure.

An alert may quote other members and other programs, so its text must stay text.

Invariants:
* The body has no backticks, so it cannot end the code block that turns a service's markup off.
* The body mentions nobody, even at a service that has no option to turn mentions off.
* (T1) Title and body fit into Discord's 2000 characters, which is less than Slack accepts. The
  worst news comes first, and the body says how many alerts it leaves out.
"""

import html
import re
from collections import Counter
from collections.abc import Sequence

from keel.mesh.monitoring.alerting.alert_records import Event
from keel.mesh.monitoring.alerting.notices import Notice
from keel.mesh.monitoring.problems.problem import Severity
from keel.ports.alerts import News
from keel.text import hint_steps

MAX_BODY_BYTES = 1800  # leaves room for the title and the code block
MAX_LINE_BYTES = 800  # The first alert and its hint always fit.
_MENTION = re.compile(r"(?<![a-z0-9])@|@(?=everyone|here|channel|room|all)", re.IGNORECASE)
"""This does not match root@host, which an operator may have to copy from a hint."""
_SUPPRESS_EMBEDS = 4  # Discord's flag against previews of links


def webhook_fields(node: str, notices: Sequence[Notice]) -> dict[str, object]:
    """Return the fields that Slack and Discord read. Each service ignores all other fields."""
    message = f"{title(node, notices)}\n```\n{body(notices)}\n```"
    slack = {"text": _for_slack(message), "unfurl_links": False, "unfurl_media": False}
    discord = {"content": message, "allowed_mentions": {"parse": []}, "flags": _SUPPRESS_EMBEDS}
    return {**slack, **discord}


def title(node: str, notices: Sequence[Notice]) -> str:
    """The title quotes no other member or program, so it can stand outside the code block."""
    counts = Counter(map(_news_of, _worst_first(notices)))
    parts = (news if count == 1 else f"{news} ({count})" for news, count in counts.items())
    return f"keel on {node}: {', '.join(parts)}"


def worst_news(notices: Sequence[Notice]) -> News:
    return _news_of(_worst_first(notices)[0])


def body(notices: Sequence[Notice]) -> str:
    """If the whole text is too long, leave out all hints but the first, and then alerts (T1)."""
    first, *others = _worst_first(notices)
    text = "\n\n".join(map(_with_hint, (first, *others)))
    shown = [_with_hint(first), *(_line(notice.text) for notice in others)]
    while _size(text) > MAX_BODY_BYTES:
        left_out = len(notices) - len(shown)
        more = f"{left_out} more: see 'keel mesh log'. " if left_out else ""
        text = "\n\n".join((*shown, f"{more}'keel mesh status' shows all hints."))
        shown.pop()
    return text


def _news_of(notice: Notice) -> News:
    if notice.event is Event.CLOSED:
        return News.RESOLVED
    return News.CRITICAL if notice.alert.severity is Severity.CRITICAL else News.WARNING


def _worst_first(notices: Sequence[Notice]) -> list[Notice]:
    return sorted(notices, key=lambda notice: list(News).index(_news_of(notice)))


def _with_hint(notice: Notice) -> str:
    """A hint is never cut, because half a command or half a condition could do harm."""
    if not notice.hint:
        return _line(notice.text)
    hint = "\n".join(map(_harmless, hint_steps.lines(notice.hint)))
    if _size(hint) > MAX_LINE_BYTES:
        hint = "\n".join(hint_steps.lines("run `keel mesh status`"))
    return f"{_line(notice.text)}\n{hint}"


def _line(text: str) -> str:
    whole = _harmless(text)
    line = whole[:MAX_LINE_BYTES]
    while _size(line) > MAX_LINE_BYTES:
        line = line[:-1]
    return line if line == whole else f"{line}..."


def _harmless(text: str) -> str:
    printable = "".join(char if char.isprintable() else " " for char in text)
    return _MENTION.sub("@\N{ZERO WIDTH SPACE}", printable.replace("`", "'"))


def _for_slack(text: str) -> str:
    """Slack reads <...> as a mention or a link, even in a code block."""
    return html.escape(text, quote=False)


def _size(text: str) -> int:
    """Return the escaped text's length in bytes. No service counts more characters than that."""
    return len(_for_slack(text).encode())
