"""Generates the completions for bash, zsh and fish.

The three scripts run the same program for sh, which has all commands and options in a table. A Tab
therefore starts no Python. The completion of click would import the command's module, and that of
shtab 1.7.1 lacks fish.
"""

from argparse import Action
from collections.abc import Iterator, Mapping
from itertools import product

from keel.cli import parser
from keel.cli.command_types import Group

FILE = "FILE"  # the metavar of every argument that names a file

# The program must have no single quote and no backslash, because each shell gets it in quotes.
PROGRAM = """
# Print the completions of the last argument, or FILE if the shell should offer file names.
after() {
    case $1 in
@TABLE@
    *) return 1 ;;
    esac
}
command=keel previous=
while [ $# -gt 1 ]; do
    after "$command $1" >/dev/null && command="$command $1"
    previous=$1
    shift
done
words=$(after "$command, $previous" || after "$command")
case $1 in -*) words=${words#FILE } ;; esac
case $words in FILE*) echo FILE; exit ;; esac
for word in $words; do
    case $word in "$1"*) echo "$word" ;; esac
done
"""

SCRIPTS: Mapping[str, str] = {
    "keel.bash": """\
# shellcheck shell=bash
_keel() {
    mapfile -t COMPREPLY < <(sh -c '@PROGRAM@' "${COMP_WORDS[@]:0:COMP_CWORD+1}")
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
  found=(${(f)"$(sh -c '@PROGRAM@' "${(@)words[1,CURRENT]}")"})
  if [[ $found == FILE ]]; then _files; else compadd -- $found; fi
}
_keel "$@"
""",
    "keel.fish": """\
function __keel_offered
    set -l found (sh -c '@PROGRAM@' (commandline -opc) "$(commandline -ct)")
    if test "$found" = FILE
        __fish_complete_path "$(commandline -ct)"
    else
        string join -- \\n $found
    end
end
complete -c keel -f -a '(__keel_offered)'
""",
}


def scripts(tree: Group) -> dict[str, str]:
    """Return the script of each shell, by file name."""
    rows = (f'    "{typed}") echo {" ".join(words)} ;;' for typed, words in _table(tree))
    program = PROGRAM.replace("@TABLE@", "\n".join(rows))
    return {name: script.replace("@PROGRAM@", program) for name, script in SCRIPTS.items()}


def _table(tree: Group) -> Iterator[tuple[str, list[str]]]:
    """Yield the words that may follow each command, and each `COMMAND, OPTION` with a value."""
    for path, node in tree.paths().items():
        options = parser.build(path, node)
        operands = [action for action in options._actions if not action.option_strings]
        choices = [word for action in operands for word in action.choices or ()]
        children = [child.name for child in node.children] if isinstance(node, Group) else []
        files = [FILE] if any(map(_takes_path, operands)) else []
        yield path, (children or choices or files) + options.long_options()
        chosen = [f"{path} {choice}" for choice in choices]
        for command in chosen:
            yield command, files + options.long_options()
        for command, name in product((path, *chosen), options.long_options()):
            if (action := options._option_string_actions[name]).nargs != 0:
                values = [FILE] if _takes_path(action) else list(action.choices or ())
                yield f"{command}, {name}", values


def _takes_path(action: Action) -> bool:
    return str(action.metavar).endswith((FILE, "DIR", "PATH", "PACKAGE"))
