"""The "did you mean" of a command line that does not parse."""

from collections.abc import Mapping, Sequence
from difflib import get_close_matches

from keel.cli.command_types import Group
from keel.errors import UsageError

SIMILAR, VERY_SIMILAR = 0.6, 0.8
"""difflib's cutoffs. A word of another group must be closer: `adopt` is no typo of `drop`."""

NEVER_GUESSED = frozenset({"keel mesh leave", "keel mesh remove", "keel mesh etcd recover"})
CONSENTS = frozenset(
    {"--lost", "--without-quorum", "--one-voter", "--end-cluster", "--discard-pending", "--cancel"}
)
"""Nothing destructive is suggested for a mere likeness: `rename` is no typo of `remove`."""

_SHOW = ("keel mesh status", "keel mesh etcd status", "keel spec show", "keel mesh trust list")
_MAKE = ("keel mesh create", "keel mesh etcd form")
_LET_IN = ("keel mesh invite", "keel mesh trust add")
_TAKE_OUT = ("keel mesh remove", "keel mesh trust drop")
OTHER_TOOLS: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys(
        ("list", "ls", "show", "get", "info", "health", "members", "nodes", "peers", "ping"), _SHOW
    ),
    **dict.fromkeys(("init", "new", "setup", "bootstrap"), _MAKE),
    **dict.fromkeys(("add", "token"), _LET_IN),
    **dict.fromkeys(("delete", "del", "rm", "drop", "kick", "evict", "expel"), _TAKE_OUT),
    **dict.fromkeys(("revert", "rollback", "abort"), ("keel network undo",)),
    **dict.fromkeys(("commit", "accept"), ("keel network confirm",)),
    **dict.fromkeys(("config", "settings"), ("keel spec show",)),
    **dict.fromkeys(("validate", "lint"), ("keel spec check",)),
    "replace": ("keel mesh etcd recover",),
    "renew": ("keel mesh etcd tend",),
}
"""Other programs' words for keel's commands; one in the typed group wins, else the first."""
NO_WORD: Mapping[str, tuple[str, str]] = {
    "keel mesh join": (
        "it takes no argument: a token is asked for, or read from a file, - for stdin",
        "keel mesh join --token-file FILE",
    ),
    "keel mesh leave": (
        "it takes out the node that it runs on, and no name",
        "keel mesh remove {word}",
    ),
}
"""Error and suggestion for a stray argument. Join's may be part of a token: it is not echoed."""


def command(tree: Group, group: str, words: Sequence[str]) -> str:
    """The command meant by `words`, the first of which `group` does not have; "" for no guess."""
    word, *following = words
    if word in ("version", "verbose", "color"):
        return f"{tree.name} --{word}"
    names = {path: node.name for path, node in tree.paths().items() if node is not tree}
    siblings = {path: name for path, name in names.items() if path == f"{group} {name}"}
    synonyms = OTHER_TOOLS.get(word, ())
    guesses = (
        *(path for path in synonyms if path in siblings),
        *synonyms,
        *(path for path, name in names.items() if name == word),
        _closest(word, siblings, SIMILAR) or _closest(word, names, VERY_SIMILAR),
    )
    meant = guesses[0]
    while following and f"{meant} {following[0]}" in names:
        meant += f" {following.pop(0)}"
    return meant


def help_topic(tree: Group, group: str, words: Sequence[str]) -> str:
    """The command whose --help to recommend: the group, or X for somebody who typed `help X`."""
    topic = " ".join((group, *words[1:]))
    return topic if words[0] == "help" and topic in tree.paths() else group


def unknown_arguments(path: str, unknown: Sequence[str], options: Sequence[str]) -> UsageError:
    word = unknown[0]
    if path in NO_WORD and (word == "-" or not word.startswith("-")):
        problem, meant = NO_WORD[path]
        return UsageError(f"`{path}`: {problem}", command=path, meant=meant.format(word=word))
    meant = option(path, unknown, options)
    return UsageError(f"unrecognized arguments: {' '.join(unknown)}", command=path, meant=meant)


def option(path: str, words: Sequence[str], options: Sequence[str]) -> str:
    """The command with the option that was misspelt, misplaced or typed without its dashes."""
    for name in (word.partition("=")[0] for word in words):
        if f"--{name}" in options and f"--{name}" not in CONSENTS:
            return f"{path} --{name}"
        if name.startswith("--"):
            close = get_close_matches(name, options, n=1, cutoff=VERY_SIMILAR)
            return f"{path} {close[0]}" if close and close[0] not in CONSENTS else ""
    return ""


def _closest(word: str, names: Mapping[str, str], cutoff: float) -> str:
    close = get_close_matches(word, names.values(), n=1, cutoff=cutoff)
    path = next((path for path, name in names.items() if name in close), "")
    return "" if path in NEVER_GUESSED else path
