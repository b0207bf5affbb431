"""Formats a hint as numbered steps, with each command on a line of its own.

The input is the hint's text, because that is what the catalog, a stored alert and another member
have. keel.results.remedy writes every remedy in the same few forms of sentences.

Invariants:
* No word is lost or reordered, except that a command follows the clause that explains it. So the
  reader knows the condition and the machine before the command.
* A command is never broken, and its line has nothing else, so that it can be pasted.
"""

import re
import sys
from collections.abc import Iterator
from typing import TextIO

from msgspec import Struct

from keel.text import wrapping

_NOTE_LABEL = "keel: hint:"
_SENTENCE = re.compile(r"(?:`[^`]*`|\"[^\"]*\"|(?!\.\s).)+", re.DOTALL)
_CASE = re.compile(r"(?:if|otherwise|in any case|for other cases|to)\b", re.IGNORECASE)
_QUOTED = re.compile(r"`([^`]+)`")
_ORDER = re.compile(r"(?<!not )\brun `", re.IGNORECASE)
_REPORTS = re.compile(r" (?:then |there |on \S+ )?(?:shows|lists)\b")
_NEXT_ACTION = re.compile(r", (?=then |and (?!on ))")
_NEXT_CLAUSE = re.compile(r", | (?=and |or )")
_NEEDLESS = re.compile(r"\b(run|and|then) this(?=$| on | there)", re.IGNORECASE)
_TAKES_KEY = re.compile(r"keel mesh (?:replace|remove) .*--key FILE")


class Part(Struct, frozen=True):
    """Some sentences, and the command that they introduce."""

    text: str
    command: str = ""


def steps(hint: str) -> list[list[Part]]:
    """A case has all sentences up to the next case. Before that, each action is a step."""
    found: list[list[Part]] = []
    is_case = False
    for sentence in _sentences(hint):
        parts = list(_parts(sentence, explains_key="recovery key" not in hint))
        opens_case = _CASE.match(sentence) is not None
        is_action = bool(parts[0].command) or sentence.startswith("Then ")
        if not found or opens_case or (is_action and not is_case):
            found.append([])
            is_case = opens_case
        step = found[-1]
        for part in parts:
            if step and not step[-1].command:
                step[-1] = Part(f"{step[-1].text} {part.text}", part.command)
            else:
                step.append(part)
    return found


def _sentences(hint: str) -> Iterator[str]:
    for match in _SENTENCE.finditer(hint):
        if sentence := match[0].strip(". \n"):
            is_name = sentence.startswith(("keel", "etcd"))
            yield sentence if is_name else sentence[0].upper() + sentence[1:]


def _parts(sentence: str, *, explains_key: bool) -> Iterator[Part]:
    commands = _commands(sentence)
    limits = [*(command.start() for command in commands[1:]), len(sentence)]
    start = 0
    for command, limit in zip(commands, limits, strict=False):
        end = _clause_end(sentence, command.end(), limit)
        word = "this" if command.start() else "This"
        text = f"{sentence[start : command.start()]}{word}{sentence[command.end() : end]}"
        yield Part(_NEEDLESS.sub(r"\1", text.strip(", ")) + ":", command[1])
        if explains_key and _TAKES_KEY.match(command[1]):
            yield Part("FILE is the path of the recovery key.")
        start = end
    if rest := sentence[start:]:
        yield Part(f"{rest}.")


def _commands(sentence: str) -> list[re.Match[str]]:
    """Other quoted words stay in the sentence: settings, options, and commands not to run."""
    order = _ORDER.search(sentence)
    return [
        quoted
        for quoted in _QUOTED.finditer(sentence)
        if (order and quoted.end() > order.end() and not quoted[1].startswith("-"))
        or _REPORTS.match(sentence, quoted.end())
    ]


def _clause_end(sentence: str, start: int, limit: int) -> int:
    """`limit` is the start of the next command, or the end of the sentence."""
    is_last = limit == len(sentence)
    between = _NEXT_ACTION.search(sentence, start, limit)
    if between is None and not is_last:
        between = _NEXT_CLAUSE.search(sentence, start, limit)
    return between.end() if between else limit if is_last else start


def lines(hint: str, columns: int = sys.maxsize, *, label: str = "hint:") -> list[str]:
    """Return the hint as plain text. Blanks at the start of `label` indent all lines."""
    margin = label.removesuffix(label.lstrip())
    all_steps = steps(hint)
    is_list = len(all_steps) > 1
    result = [label] if is_list else []
    for number, parts in enumerate(all_steps, 1):
        first = f"{margin}{number}. " if is_list else f"{label} "
        indent = " " * len(first) if is_list else margin + wrapping.INDENT
        for part in parts:
            result += wrapping.wrap(part.text, columns, first=first, indent=indent)
            if part.command:
                result.append(wrapping.moved_left(indent + wrapping.INDENT + part.command, columns))
            first = indent
    return result


def for_stream(note: str, stream: TextIO) -> str:
    """Format the hint that ends an error or a note. A pipe or the journal gets it unchanged."""
    head, label, hint = note.rpartition(_NOTE_LABEL)
    columns = wrapping.columns_of(stream)
    if columns is None or not label or "`" not in hint:
        return note
    return head + "\n".join(lines(" ".join(map(str.strip, hint.split("\n"))), columns, label=label))
