"""Running other programs."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from msgspec import Struct


class Completed(Struct, frozen=True, kw_only=True):
    returncode: int
    stdout: bytes
    stderr: bytes


class Processes(Protocol):
    def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        timeout_seconds: float = ...,
        check: bool = True,
        with_proxy: bool = False,
    ) -> Completed:
        """Run a program without a shell. Secrets go into `stdin`, never into `argv`.

        Raises DeadlinePassed after the timeout. With `check`, raises ProcFailed for an exit status
        other than 0. With `with_proxy`, the program gets keel's variables such as `http_proxy`.
        """

    def uninterrupted(self) -> AbstractContextManager[None]:
        """Delay Ctrl-C, SIGTERM and the loss of the terminal until the end of the block."""
