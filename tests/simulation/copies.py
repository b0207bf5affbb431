"""A backup server, to which the simulated machines send the encrypted copies of their snapshots."""

from functools import partial
from pathlib import Path

SPEC = "backup: {copies: [{type: command, argv: [/usr/bin/upload]}]}"
HINT = "set backup.copies in the spec"
INPUT = "--property=StandardInput=file:"


class BackupServer:
    def __init__(self, directory):
        self._directory = directory
        self.originals = {}
        """For each copy, oldest first, a file with the snapshot from which it was made."""

    def serve(self, node):
        node.proc.answers["systemd-run",] = partial(self._upload, node)

    def _upload(self, node, call):
        for source in (Path(a.removeprefix(INPUT)) for a in call.argv if a.startswith(INPUT)):
            copy = self._directory / f"copy-{len(self.originals) + 1}-of-{node.name}"
            copy.write_bytes(source.read_bytes())
            snapshot = source.with_name(f"{source.name.partition('.')[0]}.db")
            self.originals[copy] = copy.with_suffix(".original")
            self.originals[copy].write_bytes(snapshot.read_bytes())
        return b""
