"""The process seen from outside: its imports, its streams, and how it reports a bug."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import keel

HEAVY = ("cryptography", "nacl", "requests", "ruamel")
REPOSITORY = Path(keel.__file__).parent.parent
INTERRUPTIBLE = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
"""Restores SIGINT, which a shell ignores in tests that run in the background."""


def python(code, *argv):
    """Run Python without coverage, which would import further modules."""
    return subprocess.run(
        [sys.executable, "-c", code, *argv],
        env={name: value for name, value in os.environ.items() if not name.startswith("COV_")},
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        timeout=60,
    )


@pytest.mark.parametrize("argv", [("--version",), ("--help",), ("mesh", "etcd", "--help")])
def test_version_and_help_import_no_library(argv):
    done = python(
        "import sys\n"
        "from keel.entrypoints.command import run\n"
        "status = run()\n"
        f"print(sorted(set({HEAVY!r}) & {{name.partition('.')[0] for name in sys.modules}}))\n"
        "sys.exit(status)",
        *argv,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[-1] == "[]"


def test_buffered_output_survives_the_exit(tmp_path):
    source = "import sys\ndef run():\n print(end='a'); print(end='b', file=sys.stderr); return 3"
    done = guarded(tmp_path, source)
    assert (done.returncode, done.stdout, done.stderr) == (3, "a", "b")


def guarded(directory, source, *argv):
    (directory / "service.py").write_text(source)
    path = f"import sys; sys.path.insert(0, {str(directory)!r})\n"
    return python(path + "from keel.__main__ import guarded; guarded('service')", *argv)


BUGS = {
    "in-run": "def run():\n    raise ValueError('a secret')\n",
    "at-import": "import no_such_module_a_secret\n",
    "exit-1-by-hand": "def run():\n    raise RuntimeError\n",
}


@pytest.mark.parametrize("source", BUGS.values(), ids=BUGS)
def test_a_bug_exits_with_70_and_hides_the_exceptions_message(tmp_path, source):
    done = guarded(tmp_path, source)
    assert done.returncode == 70
    assert "a bug in keel" in done.stderr
    assert "a secret" not in done.stderr
    assert "Traceback" not in done.stderr


def test_a_service_that_cannot_start_prints_the_error_and_its_remedy(tmp_path):
    code = (
        f"import sys; from pathlib import Path; from keel.places.paths import Paths\n"
        f"import keel.entrypoints.etcdguard as guard; run = guard.run\n"
        f"guard.run = lambda: run(Paths(Path({str(tmp_path)!r})))\n"
        "from keel.__main__ import guarded; guarded('keel.entrypoints.etcdguard')"
    )
    done = python(code)
    assert (done.returncode, done.stdout) == (3, "")
    assert done.stderr.splitlines() == [
        "keel: error: cannot start etcd: /etc/etcd/keel/etcd.env is missing or damaged",
        "keel: hint: run `keel mesh etcd tend`, which installs the file if this node is in the etcd"
        " cluster. `keel mesh etcd status` shows whether it is",
    ]


def test_with_verbose_a_bug_prints_its_traceback(tmp_path):
    done = guarded(tmp_path, BUGS["in-run"], "-v")
    assert done.returncode == 70
    assert "Traceback" in done.stderr


def test_a_closed_pipe_ends_the_command_silently(tmp_path):
    """`keel ... | head -1` is not a bug. The exit status is 128 + SIGPIPE."""
    reader = (
        "import subprocess, sys\n"
        "run = subprocess.Popen([sys.executable, '-c', sys.argv[1]], stdout=subprocess.PIPE,"
        " stderr=subprocess.PIPE)\n"
        "run.stdout.close()\n"
        "print(run.wait(), run.stderr.read())"
    )
    writer = (
        "import sys\n"
        "from keel.entrypoints.command import main\n"
        "from keel.entrypoints.composition_root import compose\n"
        "from keel.cli.command_types import Command, Entry, Group, Report\n"
        "talk = lambda host: iter(Report(text='x' * 9999) for _ in range(99))\n"
        "verb = Entry('talk', '', lambda: Command(run=talk, example='', needs_root=False))\n"
        "tree = Group(name='keel', summary='', description='', children=(verb,))\n"
        "sys.exit(main(['talk'], stdout=sys.stdout, stderr=sys.stderr, tree=tree,"
        " make_host=lambda chosen, stderr: compose(verbose=False, stderr=stderr)))"
    )
    done = python(reader, writer)
    assert done.stdout.strip() == "141 b''", done.stderr


STREAMS = {
    "stdout full": ("spec check debian/spec.yaml >/dev/full", 4, "no space left"),
    "the version, stdout full": ("--version >/dev/full", 4, "no space left"),
    "stderr full": ("spec check debian/spec.yaml 2>/dev/full", 0, ""),
    "an error, stderr full": ("bogus 2>/dev/full", 2, ""),
    "stdout closed": ("spec show >&-", 4, "the stream is closed"),
    "all closed": ("spec check debian/spec.yaml <&- >&- 2>&-", 4, ""),
    "the others closed": ("spec check debian/spec.yaml <&- 2>&-", 0, ""),
    "an error, stderr closed": ("bogus 2>&-", 2, ""),
}


@pytest.mark.parametrize(("line", "status", "said"), STREAMS.values(), ids=STREAMS)
def test_full_or_closed_streams_are_not_reported_as_a_bug(line, status, said):
    done = subprocess.run(
        ["sh", "-c", f"{sys.executable} -m keel {line}"],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == status
    assert said in done.stderr
    assert "bug" not in done.stderr
    assert "Traceback" not in done.stderr
    assert "ignored" not in done.stderr


def test_an_interrupt_during_an_import_is_reported_as_an_interrupt(tmp_path):
    done = guarded(tmp_path, "raise KeyboardInterrupt\n")
    assert (done.returncode, done.stderr.splitlines()[0]) == (130, "keel: error: interrupted")


@pytest.mark.parametrize("where", ["before the first import", "in the import of the command line"])
def test_an_interrupt_while_keel_starts_ends_the_process_silently(tmp_path, where):
    """An exception in this callback would be printed, and then be lost."""
    (tmp_path / "interrupted.py").write_text(
        "import os, weakref\nclass Lock: pass\nheld = Lock()\n"
        "ref = weakref.ref(held, lambda _: os.kill(os.getpid(), 2))\ndel held\n"
    )
    code = (
        f"{INTERRUPTIBLE}"
        f"import sys; sys.path.insert(0, {str(tmp_path)!r}); sys.argv = ['keel', 'mesh']\n"
        "import keel.__main__ as main\n"
    )
    if where == "before the first import":
        code += "main._prepare_streams = lambda: __import__('interrupted')\n"
    else:
        code += "real = main.guarded; main.guarded = lambda _: real('interrupted')\n"
    done = python(code + "main.entry()")
    assert (done.returncode, done.stdout, done.stderr) == (-2, "", "")


def test_an_ignored_interrupt_signal_stays_ignored(tmp_path):
    (tmp_path / "loaded.py").write_text(
        "import os\ndef run():\n os.kill(os.getpid(), 2)\n return 0\n"
    )
    done = python(
        f"import sys, signal; sys.path.insert(0, {str(tmp_path)!r}); sys.argv = ['keel', 'mesh']\n"
        "signal.signal(signal.SIGINT, signal.SIG_IGN)\n"
        "import keel.__main__ as main; real = main.guarded\n"
        "main.guarded = lambda _: real('loaded'); main.entry()"
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_undecodable_input_is_not_a_bug():
    done = subprocess.run(
        [
            sys.executable,
            "-c",
            "import sys; from keel.__main__ import _prepare_streams;"
            " _prepare_streams(); print(repr(sys.stdin.read()), '\u00e9')",
        ],
        cwd=REPOSITORY,
        input=b"\xff",
        capture_output=True,
        env={"PYTHONIOENCODING": "utf-8:strict"},
    )
    assert done.returncode == 0, done.stderr
