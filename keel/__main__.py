"""The entry point of `keel` and of its services.

Python exits with status 1 after an uncaught exception. But `keel diff` uses that status for
"differs", and `keel mesh status --check` for "has warnings". So this module catches every
exception, and reports a bug with status 70.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # `signal` would load enum, which is slow
import gc
import importlib
import os
import sys

from keel import VERSION

TYPE_CHECKING = False  # `typing` is slow to load, too
if TYPE_CHECKING:
    from typing import Any, NoReturn, TextIO

INTERNAL = 70
INCOMPLETE = 4


def entry() -> NoReturn:
    """Run the `keel` command."""
    _swap_interrupt(_signal.default_int_handler, _signal.SIG_DFL)
    gc.disable()  # a short command needs no garbage collection, which slows imports by 5%
    _prepare_streams()
    if sys.argv[1:] == ["--version"]:  # the parser takes five times as long to load as Python
        _exit(0, f"keel {VERSION}\n")
    guarded("keel.entrypoints.command")


def guarded(module: str) -> NoReturn:
    """Import the module, and exit with the status that its `run()` returns."""
    try:
        run = importlib.import_module(module).run
        _swap_interrupt(_signal.SIG_DFL, _signal.default_int_handler)
        status = run()
    except KeyboardInterrupt:
        _print_error("interrupted", "run the same command again")
        status = 128 + _signal.SIGINT
    except Exception as error:  # noqa: BLE001  # the outermost guard
        status = _report(error)
    _exit(status)


def _swap_interrupt(before: object, after: object) -> None:
    """Replace the handler of SIGINT if it is `before`. An ignored SIGINT therefore stays ignored.

    During the first imports Ctrl-C must simply kill the process. Python's own handler would print a
    traceback, or lose the signal in one of importlib's callbacks.
    """
    if _signal.getsignal(_signal.SIGINT) == before:
        _signal.signal(_signal.SIGINT, after)


def _prepare_streams() -> None:
    """Open /dev/null for each closed standard stream, and exit if standard output was closed.

    Otherwise the first file that keel opens would get the descriptor of the closed stream.
    """
    closed = [name for name in ("stdin", "stdout", "stderr") if getattr(sys, name) is None]
    for name in closed:  # open() takes the lowest free descriptor, which is this stream's
        setattr(sys, name, open(os.devnull, "r" if name == "stdin" else "w"))  # noqa: SIM115
    if "stdout" in closed:
        _exit(_output_lost("the stream is closed"))
    for stream, errors in ((sys.stdin, "replace"), (sys.stdout, "backslashreplace")):
        if hasattr(stream, "reconfigure"):
            stream.reconfigure(errors=errors)


def _write(stream: TextIO, text: str) -> OSError | None:
    try:
        stream.write(text)
        stream.flush()
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())  # later writes would fail too
        return error
    return None


def _print_error(problem: str, hint: str) -> None:
    text = f"keel: error: {problem}\nkeel: hint: {hint}\n"
    try:
        from keel.text import wrapping

        text = wrapping.for_stream(text, sys.stderr)
    except (ImportError, OSError):
        pass  # The error may be that no module can be loaded.
    _write(sys.stderr, text)


def _output_lost(why: str) -> int:
    hint = "send the output to a writable file or to a terminal"
    _print_error(f"cannot write to standard output: {why}", hint)
    return INCOMPLETE


def _exit(status: int, output: str = "") -> NoReturn:
    error = _write(sys.stdout, output)
    if isinstance(error, BrokenPipeError):
        status = 128 + _signal.SIGPIPE
    elif error is not None:
        status = _output_lost(os.strerror(error.errno or 0).lower())
    _write(sys.stderr, "")
    os._exit(status)  # the streams are flushed, and freeing all objects would add 10% to a pass


def _report(error: Any) -> int:
    """Print an uncaught exception, and return the exit status.

    Without -v, a bug shows only its type and location, because its message might quote a secret.
    """
    import traceback

    if hasattr(error, "remedy"):  # a KeelError, but its module may have failed to load
        _print_error(error.summary(), error.remedy())
        return int(error.exit)
    if {"-v", "--verbose"} & set(sys.argv):
        traceback.print_exception(error)
    last = traceback.extract_tb(error.__traceback__)[-1]
    problem = f"a bug in keel: {type(error).__name__} at {last.filename}:{last.lineno}"
    _print_error(problem, 'see "Reporting a bug" in docs/trouble.md')
    return INTERNAL


if __name__ == "__main__":
    entry()
