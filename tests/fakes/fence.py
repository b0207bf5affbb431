"""The sandbox of keel-channel.service for fake nodes.

The lab tests the real one (netns/scenarios/etcd_bootstrap.py). Here every message of every test is
handled within the same bounds, so that no handler comes to need more."""

import errno
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from keel.entrypoints import channel
from keel.mesh.channel import worker_api
from keel.mesh.channel.refusals import refusal_of
from keel.mesh.handlers import worker
from keel.ports import Host
from keel.results.errors import DiskTrouble, KeelError
from keel.system.files import DurableFiles
from keel.values.record_types import replace
from tests.fakes.host import FakeNode, NodeOverlay

WRITABLE = ("var/lib/keel", "run/keel")
HIDDEN = ("etc/etcd", "var/lib/keel-etcd", "var/lib/etcd")


class FencedFiles(DurableFiles):
    """DurableFiles within the channel's sandbox."""

    def __init__(self, node: FakeNode) -> None:
        super().__init__(node.disk)
        self._hidden = _below(node, HIDDEN)
        self._writable = _below(node, WRITABLE)

    def read(self, path: Path, *, max_bytes: int = 1 << 20) -> bytes | None:
        self._look(path)
        return super().read(path, max_bytes=max_bytes)

    def write(
        self, path: Path, data: bytes, *, mode: int = 0o600, owner: str | None = None
    ) -> None:
        self._change(path)
        super().write(path, data, mode=mode, owner=owner)

    def create(self, path: Path, data: bytes, *, mode: int = 0o600) -> bool:
        self._change(path)
        return super().create(path, data, mode=mode)

    def make_dir(self, path: Path, *, mode: int = 0o700, owner: str | None = None) -> None:
        self._change(path)
        super().make_dir(path, mode=mode, owner=owner)

    def rename(self, source: Path, target: Path) -> None:
        self._change(source)
        self._change(target)
        super().rename(source, target)

    def names(self, path: Path) -> tuple[str, ...]:
        self._look(path)
        return super().names(path)

    def exists(self, path: Path) -> bool:
        self._look(path)
        return super().exists(path)

    def access(self, path: Path) -> tuple[int, str] | None:
        self._look(path)
        return super().access(path)

    def remove(self, path: Path) -> None:
        self._change(path)
        super().remove(path)

    def _look(self, path: Path) -> None:
        if f"{path}/".startswith(self._hidden):
            raise DiskTrouble(path, errno.EACCES)

    def _change(self, path: Path) -> None:
        if not f"{path}/".startswith(self._writable):
            raise DiskTrouble(path, errno.EROFS)


class FencedOverlay(NodeOverlay):
    """EtcdUnit within the channel's sandbox."""

    def __init__(self, node: FakeNode, files: FencedFiles) -> None:
        super().__init__(node)
        self._files = files


def _below(node: FakeNode, places: Iterable[str]) -> tuple[str, ...]:
    """The places as string prefixes, which are quick to compare on every read."""
    return tuple(f"{node.root}/{place}/" for place in places)


def narrowed(node: FakeNode) -> Host:
    """The Host of the node's channel process; its requests to the worker run at once,
    unsandboxed."""
    files = FencedFiles(node)
    fenced = replace(node.host, files=files, overlay=FencedOverlay(node, files))
    return channel.restrict_host(fenced, partial(_say, node))


def _say(node: FakeNode, word: str) -> bytes:
    """Answer a worker request as keel.system.worker_server does."""
    node.overheard.append(word)
    try:
        return worker_api.done(worker.answer(node.host, word))
    except KeelError as error:
        return worker_api.refused(refusal_of(error))
