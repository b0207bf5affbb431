"""Fails unless PostgreSQL and Patroni accept the settings on standard input, which is JSON.

Argument: the path of the program `postgres`.

Patroni would drop some invalid settings silently. With others, the server would not start again.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from patroni.postgresql.config import ConfigHandler, ConfigWriter


def main() -> None:
    parameters = json.load(sys.stdin)
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "postgresql.auto.conf").touch()
        with ConfigWriter(str(Path(directory, "postgresql.conf"))) as writer:
            for name, value in parameters.items():
                writer.write_param(name, value)
        # With -C, the server only reads its settings, and prints one of them.
        argv = [sys.argv[1], "-C", "port", "-D", directory, "-c", "log_line_prefix="]
        done = subprocess.run(argv, check=False, capture_output=True, text=True, timeout=60)
    if done.returncode != 0:
        sys.exit(done.stderr)
    for name, (_, is_valid, _) in ConfigHandler.CMDLINE_OPTIONS.items():
        if name in parameters and not is_valid(parameters[name]):
            sys.exit(f"Patroni does not allow {name} = {parameters[name]}.")
    libraries = Path(sys.argv[1]).parents[1] / "lib"
    for entry in parameters.get("shared_preload_libraries", "").split(","):
        library = entry.strip(' "').removeprefix("$libdir/").removesuffix(".so")
        if library and not (libraries / f"{library}.so").exists():
            sys.exit(f"The library {library} is not installed on this host.")


if __name__ == "__main__":
    main()
