"""Finds the commands in a hint, with the place where each is to be typed."""

import re
from dataclasses import dataclass

NAME = r"[a-z](?:~[0-9a-f]+)?\b"
HERE = "this node"
PLACES = (
    rf"(?:the signer, )?(?P<name>{NAME}(?:(?:, | and ){NAME})*)(?! (?:new |surviving )?member)"
    r"|(?P<role>the signer|this node|another member|an etcd member|each member|more members"
    r"|more than half of the members|every other member)"
)
COMMAND = re.compile(
    rf"(?:\b[Oo]n (?P<before>{NAME})[:,] (?:run )?)?"
    r"(?:`keel (?P<line>[^`]+)`|(?P<same>(?:this|the same) command))"
    rf"(?: again)?(?: on (?:{PLACES}))?"
)
OPTION = re.compile(r"`(--[^`]+)`")


@dataclass(frozen=True)
class Advice:
    line: str | None
    """None stands for the command that has printed the hint."""
    places: tuple[str, ...]
    """The names of members, or a role such as "the signer"."""


def commands_in(hint):
    for found in COMMAND.finditer(hint):
        names = re.findall(NAME, (found["name"] or found["before"] or "").replace(" and ", " "))
        places = tuple(names) or (found["role"] or HERE,)
        for line in found["line"].split(" && keel ") if found["line"] else [None]:
            yield Advice(line, places)


def options_in(hint):
    """Return the options that the hint says to add to the refused command."""
    return OPTION.findall(hint)
