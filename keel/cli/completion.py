"""Completion for bash, zsh and fish. Each shell's script runs keel with --complete.

shtab 1.7.1 is not used, because it has no completion for fish.
"""

import argparse
from collections.abc import Mapping, Sequence

from keel.cli import parser
from keel.cli.command_types import Group

FILE = "FILE"  # the metavar of every argument that names a file

SCRIPTS: Mapping[str, str] = {
    "keel.bash": """\
# shellcheck shell=bash
_keel() {
    mapfile -t COMPREPLY < <(keel --complete "${COMP_WORDS[@]:0:COMP_CWORD+1}" 2>/dev/null)
    if [[ ${COMPREPLY[*]} == FILE ]]; then
        COMPREPLY=()
        compopt -o default
    fi
}
complete -F _keel keel
""",
    "_keel": """\
#compdef keel
_keel() {
  local -a found
  found=(${(f)"$(keel --complete "${(@)words[1,CURRENT]}" 2>/dev/null)"})
  if [[ $found == FILE ]]; then _files; else compadd -- $found; fi
}
_keel "$@"
""",
    "keel.fish": """\
function __keel_offered
    set -l found (keel --complete (commandline -opc) "$(commandline -ct)" 2>/dev/null)
    if test "$found" = FILE
        __fish_complete_path "$(commandline -ct)"
    else
        string join -- \\n $found
    end
end
complete -c keel -f -a '(__keel_offered)'
""",
}


def _takes_path(action: argparse.Action) -> bool:
    return str(action.metavar).endswith((FILE, "DIR", "PATH", "PACKAGE"))


def complete(tree: Group, typed: Sequence[str]) -> list[str]:
    """Return the completions of the last word, or [FILE] if the shell should offer file names."""
    nodes = tree.paths()
    path = tree.name
    for word in typed[1:-1]:
        if f"{path} {word}" in nodes:
            path += f" {word}"
    node = nodes[path]
    previous, current = typed[-2:]
    options = parser.build(path, node)
    action = options._option_string_actions.get(previous)
    if action is not None and action.nargs != 0:
        if _takes_path(action):
            return [FILE]
        candidates = list(action.choices or ())
    else:
        operands = [action for action in options._actions if not action.option_strings]
        candidates = [word for action in operands for word in action.choices or ()]
        if isinstance(node, Group):
            candidates = [child.name for child in node.children]
        elif set(candidates) & set(typed[:-1]):
            candidates = []
        if not candidates and any(map(_takes_path, operands)) and not current.startswith("-"):
            return [FILE]
        candidates += options.long_options()
    return [word for word in candidates if word.startswith(current)]
