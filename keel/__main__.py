"""Where `keel` and its services start. Python exits with 1 on an uncaught exception, which
`keel diff` uses for "differs" and `status --check` for "degraded": every bug becomes 70 here."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # `signal` would load enum, for --version too
import gc
import importlib
import os
import sys

from keel import VERSION

TYPE_CHECKING = False  # likewise for `typing`
if TYPE_CHECKING:
    from typing import Any, NoReturn, TextIO

INTERNAL = 70
INCOMPLETE = 4


def entry() -> NoReturn:
    """The console script."""
    _swap_interrupt(_signal.default_int_handler, _signal.SIG_DFL)
    gc.disable()  # a command is too short to need it, and it slows imports by a twentieth
    _prepare_streams()
    if sys.argv[1:] == ["--version"]:  # loading the parser takes five times Python's own start
        _exit(0, f"keel {VERSION}\n")
    guarded("keel.entrypoints.command")


def guarded(module: str) -> NoReturn:
    """Import the module, and exit with the status that its `run()` returns."""
    try:
        run = importlib.import_module(module).run
        _swap_interrupt(_signal.SIG_DFL, _signal.default_int_handler)
        status = run()
    except KeyboardInterrupt:
        _print_error("interrupted", "run it again")
        status = 128 + _signal.SIGINT
    except Exception as error:  # noqa: BLE001  # the outermost guard
        status = _report(error)
    _exit(status)


def _swap_interrupt(before: object, after: object) -> None:
    """During the first imports Ctrl-C just kills: Python would print a traceback, or lose the
    signal in one of importlib's callbacks. An ignored SIGINT stays ignored."""
    if _signal.getsignal(_signal.SIGINT) == before:
        _signal.signal(_signal.SIGINT, after)


def _prepare_streams() -> None:
    """Open /dev/null for closed standard streams, or the first file opened would take their place.
    Without a stdout the command does not start."""
    closed = [name for name in ("stdin", "stdout", "stderr") if getattr(sys, name) is None]
    for name in closed:  # each gets the lowest free descriptor, which is its own
        setattr(sys, name, open(os.devnull, "r" if name == "stdin" else "w"))  # noqa: SIM115
    if "stdout" in closed:
        _exit(_output_lost("it is closed"))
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
    _write(sys.stderr, f"keel: error: {problem}\nkeel: hint: {hint}\n")


def _output_lost(why: str) -> int:
    hint = "run the same command again with an output that works"
    _print_error(f"standard output takes nothing: {why}", hint)
    return INCOMPLETE


def _exit(status: int, output: str = "") -> NoReturn:
    error = _write(sys.stdout, output)
    if isinstance(error, BrokenPipeError):
        status = 128 + _signal.SIGPIPE
    elif error is not None:
        status = _output_lost(os.strerror(error.errno or 0).lower())
    _write(sys.stderr, "")
    os._exit(status)  # all is flushed; freeing every object would cost a tenth of a pass


def _report(error: Any) -> int:
    """Without -v a bug shows only its type and place: its message might quote a secret."""
    import traceback

    if hasattr(error, "remedy"):  # a KeelError; keel.errors may be what failed to load
        _print_error(error.summary(), error.remedy())
        return int(error.exit)
    if {"-v", "--verbose"} & set(sys.argv):
        traceback.print_exception(error)
    last = traceback.extract_tb(error.__traceback__)[-1]
    problem = f"a bug in keel: {type(error).__name__} at {last.filename}:{last.lineno}"
    _print_error(problem, "report it with the output of the same command and -v")
    return INTERNAL


if __name__ == "__main__":
    entry()
