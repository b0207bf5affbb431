"""Replaces the playbook's lines in ~postgres/.pgpass with standard input, and reports a change.

Runs as postgres, because that user could lead root to any other file with a link.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Sequence
from pathlib import Path

from keel_postgresql import durable
from keel_postgresql.host import Host

BEGIN = b"# BEGIN ANSIBLE MANAGED BLOCK\n"
END = b"# END ANSIBLE MANAGED BLOCK\n"
BLOCK = re.compile(b"^%b.*?^%b" % (BEGIN, END), re.MULTILINE | re.DOTALL)


def main(host: Host, _arguments: Sequence[str]) -> int:
    block = BEGIN + host.read_input().rstrip("\n").encode() + b"\n" + END
    host.become_postgres()
    path = host.layout.home / ".pgpass"
    old = b""
    if path.exists():
        path.chmod(0o600)  # libpq ignores a file that others can read.
        old = path.read_bytes()
    if BLOCK.findall(old) != [block]:
        descriptor, draft = tempfile.mkstemp(dir=path.parent, prefix=f"{path.name}.")
        with open(descriptor, "wb") as file:
            file.write(block + BLOCK.sub(b"", old))
        durable.replace(Path(draft), path)
        host.say("changed")
    return 0
