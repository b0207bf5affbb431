"""Fails unless PostgreSQL and Patroni accept the settings on standard input, which is JSON.

Argument: the directory with PostgreSQL's programs.

Patroni would drop some invalid settings silently. With others, the server would not start again.
"""

from __future__ import annotations

import json
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from keel_postgresql.host import Failure, Host


def ask_server(host: Host, programs: Path, directory: str) -> None:
    """With -C, the server only reads its settings, and prints one of them."""
    Path(directory, "postgresql.auto.conf").touch()
    done = host.run(programs / "postgres", "-C", "port", "-D", directory, "-c", "log_line_prefix=")
    if done.status != 0:
        raise Failure(done.errors.strip())


def require_libraries(programs: Path, parameters: Mapping[str, str]) -> None:
    for entry in parameters.get("shared_preload_libraries", "").split(","):
        library = entry.strip(' "').removeprefix("$libdir/").removesuffix(".so")
        if library and not (programs.parent / "lib" / f"{library}.so").exists():
            raise Failure(f"The library {library} is not installed on this host.")


def main(host: Host, arguments: Sequence[str]) -> int:
    # The quick tests run without Patroni.
    from patroni.postgresql import config  # type: ignore[import-not-found]

    programs = host.layout.path(arguments[0])
    parameters = json.loads(host.read_input())
    host.become_postgres()
    with tempfile.TemporaryDirectory() as directory:
        with config.ConfigWriter(str(Path(directory, "postgresql.conf"))) as writer:
            for name, value in parameters.items():
                writer.write_param(name, value)
        ask_server(host, programs, directory)
    for name, (_, is_valid, _) in config.ConfigHandler.CMDLINE_OPTIONS.items():
        if name in parameters and not is_valid(parameters[name]):
            raise Failure(f"Patroni does not allow {name} = {parameters[name]}.")
    require_libraries(programs, parameters)
    return 0
