"""Settings of a unit, and what systemd makes of them.

netns.steps.unit_settings gives these cases to real systemd. DIR stands for the files' directory.
"""

from typing import NamedTuple

DIR = "/etc/unit-case"
LOADS = f"EnvironmentFile={DIR}/one"


class Case(NamedTuple):
    settings: str  # a drop-in, after its line [Service]
    files: dict[str, str]
    variables: dict[str, str]


def in_file(content: str, **variables: str) -> Case:
    return Case(LOADS, {"one": content}, variables)


def in_drop_in(settings: str, **variables: str) -> Case:
    return Case(settings, {}, variables)


CASES = {
    "blanks in a file": in_file(" A = b c \t\r\nB=\nC=last", A="b c", B="", C="last"),
    "comments in a file": in_file("#A=1\n ;B=2\nC=3 # 4\n# \\\nD=5\n", C="3 # 4", D="5"),
    "no assignments": in_file("export A=1\nB\n1C=2\nD-E=3\n=4\nF=5\n", F="5"),
    "quotes in a file": in_file(
        'A=\'a\\\' "b c" d \nB=x\'y\'\nC="\'"\nD="\\"\\$\\n"\n',
        A="a\\b cd",
        B="x'y'",
        C="'",
        D='"$\\n',
    ),
    "lines inside quotes": in_file("A='1\nB=2'\nC=\"3\\\n4\n#\"\n", A="1\nB=2", C="34\n#"),
    "an open quote in a file": in_file("A='1\nB=2\n", A="1\nB=2\n"),
    "continued in a file": in_file(
        "A=tr\\\nue\nB=1 \\\nC=2\nD=\\ \\\\\n", A="true", B="1 C=2", D=" \\"
    ),
    "quotes": in_drop_in(
        'Environment="A=a b" \'B="\' C=c"d e"f D=$x`', A="a b", B='"', C="cd ef", D="$x`"
    ),
    "escapes": in_drop_in(r"Environment=A=\x41\101\s\t\\ 'B=\''", A="AA \t\\", B="'"),
    "inside another value": in_drop_in('Environment="A=1 B=2" C', A="1 B=2"),
    "unset": in_drop_in("UnsetEnvironment=A B=2 C=0\nEnvironment=A=1 B=2 C=3", C="3"),
    "a file wins": Case(
        f"{LOADS}\nEnvironment=A=1 B=1\nUnsetEnvironment=C",
        {"one": "A=2\nC=2\n"},
        {"A": "2", "B": "1"},
    ),
    "the last file wins": Case(
        f"EnvironmentFile={DIR}/two\n{LOADS}\nEnvironmentFile=-{DIR}/absent",
        {"one": "A=1", "two": "A=2\nB=2"},
        {"A": "1", "B": "2"},
    ),
    "wildcards": Case(
        f"EnvironmentFile={DIR}/*/*.en[^x]",
        {"b/2.env": "A=3", "b/1.env": "A=2\nB=2", "a/3.env": "A=1\nC=1", "b/.4.env": "D=4"},
        {"A": "3", "B": "2", "C": "1"},
    ),
}

ARGUMENTS = "$A ${A} x${B}y x$B $$B $UNSET ${UNSET} $OPEN"
ARGUMENT_VARIABLES = {"A": "1 '2 3' \\4\\ 5", "B": "b", "OPEN": '"6 7'}
EXPANDED = ["1", "2 3", "4 5", ARGUMENT_VARIABLES["A"], "xby", "x$B", "$B", "", "6 7"]
