"""Runs other programs.

Invariants:
* A program runs without a shell, in a fixed environment. Its standard input is /dev/null unless the
  caller passes input.
* A program gets the proxy variables only on request. A proxy's password is removed from that
  program's output, which an error may quote.
* A program's run time and captured output are limited.
* When a program exits or times out, its whole process group is killed.
* Standard input is never logged, so callers pass secrets there. Arguments are logged, and every
  user can read them with `ps`.
* A program has its own session, so the terminal's signals reach only keel. Ctrl-C kills the
  program's process group, except inside `uninterrupted`.
"""

import os
import re
import select
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from keel.ports import Completed
from keel.results.errors import DeadlinePassed, Internal, ProcFailed

MAX_OUTPUT_BYTES = 4 << 20  # more than `ip -j` prints for a thousand links; the excess is dropped
TAIL_BYTES = 2000
NOT_EXECUTABLE = 126
NOT_FOUND = 127
INTERRUPTIONS = (signal.SIGINT, signal.SIGHUP, signal.SIGTERM, signal.SIGQUIT)

ENVIRONMENT = {
    "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
    "LANG": "C.UTF-8",
    "LC_ALL": "C.UTF-8",
    # Debian's etcd also has an init script, whose helper would reload systemd four times.
    "SYSTEMCTL_SKIP_SYSV": "1",
}


class Programs:
    """Runs programs. `trace` receives each command line, quoted for a shell."""

    def __init__(self, trace: Callable[[str], object] = lambda _: None) -> None:
        self._trace = trace

    def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        timeout_seconds: float = 30.0,
        check: bool = True,
        with_proxy: bool = False,
    ) -> Completed:
        """Run the program. As in a shell, a missing program has status 127."""
        if isinstance(argv, str) or not argv:
            raise Internal("a command line must be a non-empty list of arguments")
        self._trace(f"+ {shlex.join(argv)}{' < (hidden)' if stdin else ''}")
        proxies = own_proxies() if with_proxy else {}
        done = _run(argv, stdin, timeout_seconds, ENVIRONMENT | proxies)
        done = _without_passwords(done, proxies.values())
        if check and done.returncode != 0:
            tail = done.stderr[-TAIL_BYTES:].decode("utf-8", "replace").strip()
            raise ProcFailed(argv, done.returncode, tail)
        return done

    @contextmanager
    def uninterrupted(self) -> Iterator[None]:
        """Note the signals, and raise them afterwards. Programs would inherit a signal mask."""
        received: set[int] = set()
        handlers = {
            number: signal.signal(number, lambda arrived, _: received.add(arrived))
            for number in INTERRUPTIONS
        }
        try:
            yield
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
            for arrived in received:
                signal.raise_signal(arrived)


def own_proxies() -> dict[str, str]:
    """Return this process's proxy variables, `no_proxy` included."""
    return {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}


def _without_passwords(done: Completed, urls: Iterable[str]) -> Completed:
    """apt leaves the password out of its own errors, but its hooks get the variables too."""
    for url in urls:
        if found := re.match(r"[^:]*:(.+)@", url.split("://", 1)[-1]):
            password = os.fsencode(found[1])
            stdout, stderr = (text.replace(password, b"***") for text in (done.stdout, done.stderr))
            done = Completed(returncode=done.returncode, stdout=stdout, stderr=stderr)
    return done


def _run(
    argv: Sequence[str], stdin: bytes, timeout_seconds: float, environment: Mapping[str, str]
) -> Completed:
    try:
        process = subprocess.Popen(
            argv,
            stdin=subprocess.PIPE if stdin else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment,
            cwd="/",
            start_new_session=True,
        )
    except FileNotFoundError:
        return Completed(returncode=NOT_FOUND, stdout=b"", stderr=b"not found")
    except OSError as error:
        return Completed(returncode=NOT_EXECUTABLE, stdout=b"", stderr=str(error.strerror).encode())
    with process:
        try:
            with _exit_of(process.pid) as exited:
                output = _communicate(process, exited, stdin, time.monotonic() + timeout_seconds)
        finally:
            os.killpg(process.pid, signal.SIGKILL)  # the ID cannot be reused before the wait
            process.wait()
    if output is None:
        raise DeadlinePassed("keel", f"{argv[0]} to exit")
    return Completed(returncode=process.returncode, stdout=output[0], stderr=output[1])


@contextmanager
def _exit_of(pid: int) -> Iterator[int]:
    """Yield a descriptor that becomes ready when the child exits. The child is not reaped.

    os.pidfd_open would do that, but some builds of Python lack it, such as conda-forge's.
    """
    ready, held = os.pipe()

    def watch() -> None:
        with suppress(ChildProcessError):  # The child may have been killed and reaped by now.
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        os.close(held)

    try:
        threading.Thread(target=watch, daemon=True).start()
        yield ready
    finally:
        os.close(ready)


def _communicate(
    process: subprocess.Popen[bytes], exited: int, stdin: bytes, deadline: float
) -> list[bytes] | None:
    """Return stdout and stderr, or None at the deadline.

    Unlike Popen.communicate, this function limits the output. It also returns as soon as the
    program exits, even if the program's children keep the pipes open.
    """
    outputs = {pipe.fileno(): bytearray() for pipe in (process.stdout, process.stderr) if pipe}
    poll = select.poll()
    unsent = memoryview(stdin)
    running = True
    for descriptor in (exited, *outputs):
        poll.register(descriptor, select.POLLIN)
    if process.stdin is not None:
        poll.register(process.stdin, select.POLLOUT)
    while (left := deadline - time.monotonic()) > 0:
        ready = dict(poll.poll(left * 1000))
        if not running and not ready.keys() & outputs.keys():
            return [bytes(output) for output in outputs.values()]
        running = exited not in ready  # after the exit, polling continues until the pipes are empty
        for descriptor in ready:
            if descriptor in outputs:
                data = os.read(descriptor, 1 << 16)
                outputs[descriptor] += data[: MAX_OUTPUT_BYTES - len(outputs[descriptor])]
                if not data:
                    poll.unregister(descriptor)
            elif descriptor != exited and process.stdin is not None:
                unsent = _feed(descriptor, unsent)
                if not unsent:
                    poll.unregister(descriptor)
                    process.stdin.close()
    return None


def _feed(pipe: int, data: memoryview) -> memoryview:
    """Write as much as a writable pipe accepts without blocking, and return the rest."""
    try:
        return data[os.write(pipe, data[: select.PIPE_BUF]) :]
    except BrokenPipeError:
        return data[:0]
