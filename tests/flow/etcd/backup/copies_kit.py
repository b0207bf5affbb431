"""Destinations for the copies of simulated nodes."""

from dataclasses import dataclass, field
from pathlib import Path

from keel.formats import codec
from keel.mesh.etcd.backup.copy_names import DirectoryRequest
from keel.ports import Completed
from keel.system import copy_directory
from tests.fakes.machine import FakeProc

COMMAND = "{type: command, argv: [/bin/far]}"


@dataclass
class Far:
    """Replaces systemd-run. A command stores its input in `took`. A directory is written by keel's
    own program."""

    directory: Path
    took: dict[str, bytes] = field(default_factory=dict)
    status: int = 0

    def run(self, call):
        if self.status:
            return Completed(returncode=self.status, stdout=b"", stderr=b"no such host")
        if call.stdin:
            request = codec.loads(DirectoryRequest, call.stdin, max_bytes=1 << 16)
            return codec.dumps(copy_directory.store(request, FakeProc()))
        name, file = (
            next(word.removeprefix(start) for word in call.argv if word.startswith(start))
            for start in ("--setenv=KEEL_SNAPSHOT=", "--property=StandardInput=file:")
        )
        self.took[name] = Path(file).read_bytes()
        return b""

    @property
    def spec(self):
        return f"{{type: directory, path: '{self.directory}'}}"

    def files(self):
        return {file.name: file.read_bytes() for file in sorted(self.directory.iterdir())}


def far_from(world, name, scratch):
    made = Far(scratch / "my share")
    made.directory.mkdir()
    world.net.nodes[name].proc.answers["systemd-run",] = made.run
    return made
