"""List each exit status, JSON value, alert and metric that the previous release's manual shows, and
that is gone or has changed. The exit status is 1 if accepted.txt does not explain all of them."""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from netns.images import sources
from tests.compatibility.facts import facts_of, lost, promised, terms_of

HERE = Path(__file__).parent
SEQUENCES = HERE.parent / "simulation" / "sequences"


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.compatibility", description=__doc__)
    parser.add_argument("files", nargs="*", type=Path, metavar="FILE", help="only these sequences")
    parser.add_argument("--old", default=sources.PREVIOUS.commit, metavar="COMMIT")
    parser.add_argument("--new", metavar="COMMIT", help="the default is the working tree")
    parser.add_argument(
        "--records", type=Path, metavar="DIR", help="keep the records there, and reuse them"
    )
    options = parser.parse_args()
    accepted = accepted_patterns()
    sequences = [file.resolve() for file in options.files or sorted(SEQUENCES.glob("*.txt"))]
    with tempfile.TemporaryDirectory(prefix="keel-compare-") as scratch:
        records = (options.records or Path(scratch)).resolve()
        old, new = (
            _record(commit, records / (commit or "checkout")[:8], sequences)
            for commit in (options.old, options.new)
        )
        sources.unpack_commit(Path(scratch), options.old, only="docs")
        terms = {term for page in Path(scratch).glob("docs/*.md") for term in terms_of(page)}
    return report(old, new, terms, accepted)


def _record(commit, directory, sequences):
    """Return the record of each sequence, by the name of the sequence."""
    directory.mkdir(parents=True, exist_ok=True)
    if missing := [one for one in sequences if not (directory / one.name).exists()]:
        with tempfile.TemporaryDirectory(prefix="keel-release-") as scratch:
            tree = Path(scratch) if commit else sources.CHECKOUT
            if commit:
                sources.unpack_commit(tree, commit, only=".")
            environment = os.environ | {"PYTHONPATH": str(tree), "PYTHONHASHSEED": "0"}
            argv = [sys.executable, "-P", HERE / "recorder.py", directory, *missing]
            subprocess.run(argv, cwd=tree, env=environment, stdin=subprocess.DEVNULL, check=True)
    return {one.stem: json.loads((directory / one.name).read_text()) for one in sequences}


def accepted_patterns(file=HERE / "accepted.txt"):
    """Refuse a pattern that names no command, alert or metric, because it would hide any break."""
    lines = file.read_text().splitlines()
    patterns = [re.compile(line) for line in lines if line and not line.startswith("#")]
    names = [sequence.stem for sequence in SEQUENCES.glob("*.txt")]
    unknown = [f"{name}: {how}: anything" for name in names for how in ("gone", "changed")]
    for pattern in patterns:
        if any(map(pattern.match, unknown)):
            sys.exit(f"{file.name}: this pattern accepts any difference: {pattern.pattern}")
    return patterns


def report(old, new, terms, accepted):
    """A sequence that fails on the old release shows a corrected fault, and is not compared."""
    unexplained = explained = compared = 0
    for name, before in old.items():
        if new[name]["fault"]:
            print(f"{name}: fails on the new release: {new[name]['fault']}")
            unexplained += 1
        elif before["fault"]:
            print(f"{name}: not compared, because it fails on the old release: {before['fault']}")
        else:
            compared += 1
            expected = promised(facts_of(before), terms)
            for difference in sorted(lost(expected, facts_of(new[name]))):
                line = f"{name}: {difference}"
                is_accepted = any(pattern.match(line) for pattern in accepted)
                print(f"{line} (accepted)" if is_accepted else line)
                explained += is_accepted
                unexplained += not is_accepted
    print(f"Compared {compared} sequences: {explained} accepted differences, {unexplained} others")
    return 1 if unexplained or not compared else 0


if __name__ == "__main__":
    sys.exit(main())
