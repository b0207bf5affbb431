"""Reads a hint: from the field `next`, or else from its text.

The advice for disasters must be data. So the commands in DISASTER are never taken from a text,
unless another member has sent that text.
"""

import re
import shlex
from dataclasses import dataclass, replace

from keel.results.remedy import Case, Condition, Place

NAME = r"[a-z](?:~[0-9a-f]+)?\b"
PLACES = (
    rf"(?:the signer, )?(?P<name>{NAME}(?:(?:, | and ){NAME})*)(?! (?:new |surviving )?member)"
    r"|(?P<role>the signer|this node|another member|an etcd member|each member"
    r"|every other member|a member that (?:can run|runs) etcd)"
)
COMMAND = re.compile(
    rf"(?:\b[Oo]n (?P<before>{NAME})[:,] (?:run )?)?"
    r"(?:`keel (?P<line>[^`]+)`|(?P<same>(?:this|the same) command))"
    r"(?: or `keel network undo`)?"
    rf"(?: again)?(?: on (?:{PLACES}))?"
)
LATER = re.compile(r"command again (once|when|after) ")
OPTION = re.compile(r"`(--[^`]+)`")
EACH_MEMBER = "each member"
ROLES = {
    EACH_MEMBER: EACH_MEMBER,
    "a member that can run etcd": Place.ETCD_MEMBER,
    "a member that runs etcd": Place.ETCD_MEMBER,
}
SHELL = ("rm ", "mv ", "systemctl stop etcd", "df -h")
SET_QUOTA, DELETE_KEYS = "set etcd.quota_mb to", "delete keys"
BY_HAND = (*SHELL, SET_QUOTA, DELETE_KEYS)
QUOTA = re.compile(rf"(?P<line>{SET_QUOTA} \d+) in /etc/keel/spec.yaml on (?:{PLACES})")
DISASTER = re.compile(r"mesh (replace|remove|etcd (reset|recover|signer replace|replace-ca-now))\b")
READS_ONLY = re.compile(
    r"mesh (etcd )?(status|log|doctor$|doctor --check|backup list|compare)|mesh etcd signer$"
)
FOR_ANOTHER_CASE = re.compile(
    r"--revoke|network undo|rotate-ca rollback|--discard-pending|mesh join|etcd restore /"
    r"|mesh create"
)
"""Texts offer these commands for an operator who has changed their mind, or who has a token."""
LEAVE_AND_RETURN = re.compile(
    r"`keel mesh leave` (and join with a new|on this node, then join with an) invite"
    r"|in your hands, run `keel mesh leave`"
)
"""This advice is for a member that the operator wants to keep."""


@dataclass(frozen=True)
class Advice:
    line: str | None
    """Without the word `keel`. None stands for the command that has printed the hint."""
    places: tuple[str, ...]
    """The names of members, or a Place. Empty for a new machine."""
    only_if: tuple[Condition, ...] = ()
    why: str = ""
    is_data: bool = False

    def unwanted(self):
        """Return the members that the hint says to switch off."""
        cases = (Case.UNWANTED, Case.OLD_KEY, Case.DATA_LOST, Case.NO_NEWER_DISK)
        return [name for one in self.only_if if one.kind in cases for name in one.members]


def in_data(document):
    """Return the commands of a warning, an error or a result.

    `keel mesh etcd upgrade` has a field of the same name, which lists members.
    """
    return tuple(_from_json(step) for step in document.get("next") or () if isinstance(step, dict))


def _from_json(step):
    return Advice(
        " ".join(shlex.split(step["command"])).removeprefix("keel "),
        (step["on"],) if step["on"] else (),
        tuple(Condition(Case(one["kind"]), tuple(one["members"])) for one in step["only_if"]),
        step["why"],
        is_data=True,
    )


def in_text(hint, refused=None, *, is_foreign=False):
    """Return the commands that repair something. `refused` is the line that has got the hint."""
    here = (Place.HERE,)
    found = [Advice(line, here) for line in re.findall("`([^`]+)`", hint) if line.startswith(SHELL)]
    found += [Advice(edit["line"], _places(edit)) for edit in QUOTA.finditer(hint)]
    if re.match("delete (unused )?keys", hint):
        found.append(Advice(DELETE_KEYS, here))
    if refused:
        options = (one for one in OPTION.findall(hint) if one.split()[0] not in refused)
        found += [Advice(f"{refused} {option}", here) for option in options]
    found += [replace(advice, line=advice.line or refused) for advice in commands_in(hint)]
    return tuple(
        replace(advice, only_if=_implied_conditions(advice, hint))
        for advice in found
        if advice.line
        and not (READS_ONLY.match(advice.line) or FOR_ANOTHER_CASE.search(advice.line))
        and (is_foreign or not DISASTER.match(advice.line))
    )


def _implied_conditions(advice, hint):
    if "--accept-clock" in advice.line:
        return (Condition(Case.CLOCK_RIGHT, ()),)
    if advice.line.startswith("mesh leave") and not LEAVE_AND_RETURN.search(hint):
        return (Condition(Case.UNWANTED, advice.places),)
    if advice.line.startswith(("mesh replace", "mesh remove")) or "--dead" in advice.line:
        return (Condition(Case.LOST, tuple(re.findall(rf"(?<= ){NAME}(?= |$)", advice.line))),)
    return ()


def commands_in(hint):
    for found in COMMAND.finditer(hint):
        for line in found["line"].split(" && keel ") if found["line"] else [None]:
            yield Advice(line, _places(found))


def _places(found):
    named = found["name"] or found.groupdict().get("before") or ""
    names = re.findall(NAME, named.replace(" and ", " "))
    return tuple(names) or (ROLES.get(found["role"], found["role"]) or Place.HERE,)
