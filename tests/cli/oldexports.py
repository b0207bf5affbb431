"""Exports of the signer that release 324e4f8 made, one for each way to enter a passphrase.

To make the archive again, unpack that commit and run `python -m tests.cli.oldexports DIRECTORY`.
Each export is made by a process of its own, with a real pipe, file or terminal. The keys in the
exports belong to a simulated mesh.
"""

import os
import pty
import subprocess
import sys
import tarfile
import tempfile
import unicodedata
from pathlib import Path

ARCHIVE = Path(__file__).parent.parent / "state" / "exports-324e4f8.tar.gz"
WORDS = "f\u00fcnf einfache W\u00f6rter"
DECOMPOSED = unicodedata.normalize("NFD", WORDS)

ENTERED = {
    "prompt": ("prompt", f"{WORDS}\n".encode()),
    "prompt-decomposed": ("prompt", f"{DECOMPOSED}\n".encode()),
    "prompt-arrow-key": ("prompt", f"{WORDS}\x1b[D\n".encode()),
    "prompt-bom": ("prompt", f"\ufeff{WORDS}\n".encode()),
    "prompt-latin-1": ("prompt", f"{WORDS}\n".encode("latin-1")),
    "stdin": ("stdin", WORDS.encode()),
    "stdin-crlf": ("stdin", f"{WORDS}\r\n".encode()),
    "stdin-crlf-decomposed": ("stdin", f"{DECOMPOSED}\r\n".encode()),
    "stdin-blank-crlf": ("stdin", f"{WORDS} \r\n".encode()),
    "stdin-cr": ("stdin", f"{WORDS}\rsecond line\r".encode()),
    "file-crlf": ("file", f"{WORDS}\r\nsecond line\r\n".encode()),
    "file-blanks": ("file", f" {WORDS}\t \n".encode()),
    "file-no-break-space": ("file", WORDS.replace(" ", "\u00a0").encode()),
    "file-few-characters": ("file", "\u5408\u8a00\u8449\u3067\u3059\n".encode()),
    "file-endless-line": ("file", WORDS.encode() * 20000),
}
"""The input method and the passphrase's bytes, by the export's name."""

EXPORT = """
import sys
from pathlib import Path
from keel.__main__ import _prepare_streams
from keel.entrypoints.command import main
from tests.flow.world import World

_prepare_streams()
world = World(Path(sys.argv[1]))
world.mesh("a")
argv = ["mesh", "etcd", "signer", "export", f"{sys.argv[1]}/a/export", *sys.argv[2:]]
sys.exit(main(argv, stdout=sys.stdout, stderr=sys.stderr, make_host=lambda *_: world.host("a")))
"""


def export_with(release: Path, world: Path, way: str, entered: bytes) -> Path:
    file = world.with_suffix(".passphrase")
    file.write_bytes(entered)
    options = {
        "prompt": [],
        "stdin": ["--passphrase-file", "-"],
        "file": ["--passphrase-file", file],
    }
    argv = [sys.executable, "-c", EXPORT, world, *options[way]]
    if way == "prompt":
        operator, terminal = pty.openpty()
        os.write(operator, entered * 2)
        subprocess.run(argv, cwd=release, stdin=terminal, check=True)
    else:
        subprocess.run(argv, cwd=release, input=entered if way == "stdin" else b"", check=True)
    return world / "a" / "export"


def main(release: Path) -> None:
    with tempfile.TemporaryDirectory() as scratch, tarfile.open(ARCHIVE, "w:gz") as archive:
        for name, (way, entered) in ENTERED.items():
            archive.add(export_with(release, Path(scratch, name), way, entered), name)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
