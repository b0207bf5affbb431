"""Finds the suggestion ("did you mean") for a command line that does not parse."""

from collections.abc import Iterable, Mapping, Sequence

from keel.cli.command_types import Group
from keel.results.errors import UsageError

SIMILAR = 0.6
"""difflib's cutoff for a command of the same group."""
VERY_SIMILAR = 0.8
"""The cutoff for options and for commands of other groups: `adopt` is not a typo of `drop`."""

NEVER_GUESSED = frozenset({"keel mesh leave", "keel mesh remove", "keel mesh etcd recover"})
CONSENTS = frozenset(
    {"--without-quorum", "--one-voter", "--end-cluster", "--discard-pending", "--cancel"}
)
"""Destructive commands and options, like those in NEVER_GUESSED, are never suggested for a similar
word: `rename` is not a typo of `remove`."""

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
"""Maps the commands of other tools to keel's commands. A command of the current group is preferred.
Otherwise the first command is suggested."""
NO_WORD: Mapping[str, tuple[str, str]] = {
    "keel mesh log": (
        "takes no argument. A time comes after --since, and needs quotes if it has spaces",
        'keel mesh log --since "TIME"',
    ),
    "keel mesh join": (
        "takes no argument. The command prompts for the token, or reads it from --token-file",
        "keel mesh join --token-file FILE",
    ),
    "keel mesh leave": (
        "takes no name. The command always removes the node that it runs on",
        "keel mesh remove {word}",
    ),
}
"""The error and the suggestion for an unexpected argument. The argument of `join` is not repeated,
because it may be part of a token."""


def command(tree: Group, group: str, words: Sequence[str]) -> str:
    """Guess the intended command when `group` has no command `words[0]`. "" means no guess."""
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
    """Return the command whose --help to recommend: X after `help X`, otherwise the group."""
    topic = " ".join((group, *words[1:]))
    return topic if words[0] == "help" and topic in tree.paths() else group


def unknown_arguments(path: str, unknown: Sequence[str], options: Sequence[str]) -> UsageError:
    word = unknown[0]
    if path in NO_WORD and (word == "-" or not word.startswith("-")):
        problem, meant = NO_WORD[path]
        return UsageError(f"`{path}` {problem}", command=path, meant=meant.format(word=word))
    meant = option(path, unknown, options)
    return UsageError(f"unrecognized arguments: {' '.join(unknown)}", command=path, meant=meant)


def option(path: str, words: Sequence[str], options: Sequence[str]) -> str:
    """Suggest an option that was misspelled, misplaced or typed without its dashes."""
    for name in (word.partition("=")[0] for word in words):
        if f"--{name}" in options and f"--{name}" not in CONSENTS:
            return f"{path} --{name}"
        if name.startswith("--"):
            close = _best_match(name, options, VERY_SIMILAR)
            return f"{path} {close[0]}" if close and close[0] not in CONSENTS else ""
    return ""


def _closest(word: str, names: Mapping[str, str], cutoff: float) -> str:
    close = _best_match(word, names.values(), cutoff)
    path = next((path for path, name in names.items() if name in close), "")
    return "" if path in NEVER_GUESSED else path


def _best_match(word: str, candidates: Iterable[str], cutoff: float) -> list[str]:
    from difflib import get_close_matches  # only a mistyped command needs it

    return get_close_matches(word, candidates, n=1, cutoff=cutoff)
