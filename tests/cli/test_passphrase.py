"""The passphrase of the signer's export: the same words open it, however they are entered."""

import io
import locale
import os
import tarfile
import threading
from contextlib import contextmanager

import pytest

from keel.entrypoints.command import main
from tests.cases import cases
from tests.cli.oldexports import ARCHIVE, DECOMPOSED, ENTERED, WORDS
from tests.cli.token_prompt_kit import terminal
from tests.cli.typed import piped, streams
from tests.flow.arranged import given
from tests.flow.world import World

PLAIN = f"{WORDS}\n".encode()
SPELLINGS = {
    "no line ending": WORDS.encode(),
    "CRLF": f"{WORDS}\r\n".encode(),
    "CR": f"{WORDS}\rsecond line\r".encode(),
    "a second line": f"{WORDS}\nsecond line\n".encode(),
    "echo of cmd.exe": f"{WORDS} \r\n".encode(),
    "blanks": f" {WORDS}\t\n".encode(),
    "no-break spaces": WORDS.replace(" ", "\u00a0").encode(),
    "decomposed": f"{DECOMPOSED}\n".encode(),
    "iconv of a file with a mark": f"\ufeff{WORDS}\r\n".encode("utf-16"),
    **{
        encoding: f"{WORDS}\r\n".encode(encoding)
        for encoding in ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")
    },
}


def signer(scratch):
    world = World(scratch)
    world.mesh("a")
    return world


world = given(signer)


def home(world):
    return world.net.nodes["a"].root


@contextmanager
def fifo(path, raw):
    """A named pipe with a program that writes to it, like the shell's `<(...)`."""
    os.mkfifo(path)
    writer = threading.Thread(target=path.write_bytes, args=(raw,), daemon=True)
    writer.start()
    yield path
    path.unlink()


@contextmanager
def entering(world, way, raw):
    """The options with which a command gets these bytes."""
    file = home(world) / "passphrase"
    if way == "prompt":
        with terminal() as there:
            os.write(there.operator, raw)
            yield []
    elif way == "stdin":
        with streams(piped(raw)):
            yield ["--passphrase-file", "-"]
    elif way == "fifo":
        with fifo(file, raw):
            yield ["--passphrase-file", file]
    else:
        file.write_bytes(raw)
        yield ["--passphrase-file", file]
        file.unlink()


def run(world, *words):
    """The exit status and the error of a `keel mesh etcd` command."""
    errors = io.StringIO()
    argv = ["mesh", "etcd", *map(str, words)]
    status = main(argv, stdout=io.StringIO(), stderr=errors, make_host=lambda *_: world.host("a"))
    return status, errors.getvalue() if status else ""


def export(world, way, raw):
    with entering(world, way, raw) as options:
        return run(world, "signer", "export", home(world) / "export", *options)


def unlock(world, way, raw, file="export"):
    """Open an export with `credentials --bundle`."""
    scratch = home(world)
    out = scratch / f"out-{len(os.listdir(scratch))}"
    with entering(world, way, raw) as options:
        return run(world, "credentials", "tool", "--bundle", scratch / file, "--out", out, *options)


@pytest.mark.parametrize("way", ["file", "stdin", "fifo"])
@cases("raw", SPELLINGS)
def test_the_typed_words_open_an_export_that_a_script_made(world, way, raw):
    assert export(world, way, raw) == (0, "")
    assert unlock(world, "prompt", PLAIN) == (0, "")


@pytest.mark.parametrize("way", ["file", "stdin"])
def test_a_script_opens_an_export_whose_passphrase_was_typed(world, way):
    assert export(world, "prompt", f"{DECOMPOSED} \n{DECOMPOSED}\n".encode()) == (0, "")
    for name, raw in (SPELLINGS | {"Windows-1252": WORDS.encode("cp1252")}).items():
        assert unlock(world, way, raw) == (0, ""), name


def test_an_export_opens_on_a_terminal_with_another_encoding(world, monkeypatch):
    assert export(world, "file", PLAIN) == (0, "")
    monkeypatch.setattr(locale, "getpreferredencoding", lambda _=True: "cp850")
    assert unlock(world, "prompt", f"{WORDS}\n".encode("cp850")) == (0, "")


def test_a_wrong_passphrase_does_not_open_the_export(world):
    export(world, "file", PLAIN)
    status, error = unlock(world, "file", PLAIN.capitalize())
    assert (status, "the passphrase is wrong" in error) == (3, True)


def test_two_typed_passphrases_must_be_the_same(world):
    status, error = export(world, "prompt", PLAIN + b"other words\n")
    assert (status, "do not match" in error) == (2, True)


@pytest.mark.parametrize("way", ["file", "stdin", "prompt"])
@cases(
    "raw, status, cause",
    {
        "Latin-1": (f"{WORDS}\n".encode("latin-1"), 2, "Save the file as UTF-8"),
        "an arrow key": (f"{WORDS}\x1b[D\n".encode(), 2, "invisible character"),
        "a space of no width": (f"{WORDS}\u200b\n".encode(), 2, "invisible character"),
        "an empty line": (b"\n", 2, "no passphrase"),
        "only blanks": (b" " * 20 + b"\n", 3, "at least 12 characters"),
        "12 bytes in 6 characters": (("\u00fc" * 6 + "\n").encode(), 3, "at least 12 characters"),
    },
)
def test_a_weak_or_untypable_passphrase_is_refused(world, way, raw, status, cause):
    refused = export(world, way, raw * 2)
    assert (refused[0], cause in refused[1]) == (status, True)
    assert not (home(world) / "export").exists()


def test_a_terminal_does_not_show_a_passphrase_that_is_read_from_stdin(world):
    with terminal() as there:

        def type_at_the_prompt():
            os.read(there.operator, 4096)
            os.write(there.operator, PLAIN)

        threading.Thread(target=type_at_the_prompt, daemon=True).start()
        line = ("signer", "export", home(world) / "export", "--passphrase-file", "-")
        assert run(world, *line) == (0, "")
        assert b"einfache" not in there.shown()


def rescue_machine(scratch, name):
    """A machine in no mesh, with one of the old exports."""
    world = World(scratch)
    world.node("a")
    with tarfile.open(ARCHIVE) as archive:
        (home(world) / "export").write_bytes(archive.extractfile(name).read())
    return world


@pytest.mark.parametrize("name", ENTERED)
def test_an_export_of_324e4f8_opens_as_it_was_made(tmp_path, name):
    world = rescue_machine(tmp_path, name)
    assert unlock(world, *ENTERED[name]) == (0, "")


@pytest.mark.parametrize(
    "name", ["stdin-crlf", "stdin-crlf-decomposed", "file-crlf", "prompt-decomposed"]
)
def test_an_export_of_324e4f8_opens_with_the_typed_words(tmp_path, name):
    world = rescue_machine(tmp_path, name)
    assert unlock(world, "prompt", PLAIN) == (0, "")


def test_an_export_may_be_behind_a_link_or_come_through_a_pipe(world):
    export(world, "file", PLAIN)
    file = home(world) / "export"
    file.with_name("link").symlink_to(file)
    assert unlock(world, "file", PLAIN, "link") == (0, "")
    with fifo(file.with_name("pipe"), file.read_bytes()):
        assert unlock(world, "file", PLAIN, "pipe") == (0, "")


@cases(
    "convert",
    {
        "CRLF": lambda raw: raw.replace(b"\n", b"\r\n"),
        "PowerShell's >": lambda raw: raw.decode("cp437").encode("utf-16"),
    },
)
def test_an_export_that_was_copied_as_text_is_not_blamed_on_the_passphrase(world, convert):
    export(world, "file", PLAIN)
    file = home(world) / "export"
    file.write_bytes(convert(file.read_bytes()))
    status, error = unlock(world, "file", PLAIN)
    assert (status, "was copied as text" in error) == (3, True)


def test_a_missing_directory_is_refused_before_the_passphrase_is_asked_for(world):
    status, error = run(world, "signer", "export", home(world) / "nowhere" / "export")
    assert (status, f"the directory {home(world)}/nowhere does not exist" in error) == (3, True)


def test_a_missing_export_is_refused_before_the_passphrase_is_asked_for(world):
    status, error = run(world, "credentials", "tool", "--bundle", home(world) / "nowhere")
    assert (status, f"{home(world)}/nowhere does not exist" in error) == (3, True)
