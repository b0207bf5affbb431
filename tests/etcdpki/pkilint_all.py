"""Runs pkilint in its own environment.

Standard input has a list of arguments for each run. Standard output has a text for each run, which
is empty if pkilint found nothing.
"""

import contextlib
import io
import json
import sys


def main() -> None:
    from pkilint.bin import lint_crl, lint_pkix_cert, lint_pkix_signer_signee_cert_chain

    programs = {
        "cert": lint_pkix_cert.main,
        "chain": lint_pkix_signer_signee_cert_chain.main,
        "crl": lint_crl.main,
    }
    said = []
    for program, *arguments in json.load(sys.stdin):
        words = io.StringIO()
        with contextlib.redirect_stdout(words), contextlib.redirect_stderr(words):
            status = programs[program](["lint", "-s", "WARNING", *arguments])
        said.append(words.getvalue() or "no words" if status else "")
    json.dump(said, sys.stdout)


if __name__ == "__main__":
    main()
