"""Runs a program of the package keel_postgresql on a host, which need not have that package.

Invariants:
* The package and `stdin` go through the connection's standard input, and stay in memory. So a check
  changes nothing on the host, and no secret is in a file or in a command line.
* (P1) The result has only the program's output, and nothing of SSH or of the login shell.
"""

import io
import shlex
import zipfile
from pathlib import Path
from typing import Any

from ansible.plugins.action import ActionBase

OPTIONS = {
    "command": {"type": "list", "elements": "str", "required": True},
    "stdin": {"type": "str", "default": ""},
    "read_only": {"type": "bool", "default": False},
}
PACKAGE = Path(__file__).parents[2] / "programs/keel_postgresql"
MARK = "<keel-postgresql-output>"
# The arguments are the archive's size, and the command.
BOOTSTRAP = f"""
import atexit, os, sys

def mark():
    for stream in sys.stdout, sys.stderr:
        print(end="{MARK}", file=stream, flush=True)

mark()
atexit.register(mark)
archive = open(os.memfd_create("programs"), "wb")
archive.write(sys.stdin.buffer.read(int(sys.argv[1])))
archive.flush()
sys.path.insert(0, "/proc/self/fd/%d" % archive.fileno())
from keel_postgresql.programs import main
sys.exit(main(sys.argv[2:]))
"""


class ActionModule(ActionBase):
    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        _, options = self.validate_argument_spec(OPTIONS)
        if self._task.check_mode and not options["read_only"]:
            return {"skipped": True, "msg": "A check does not run this program.", **result(0)}
        package = archive()
        argv = ["python3", "-IXutf8", "-c", BOOTSTRAP, str(len(package)), *options["command"]]
        done = self._low_level_execute_command(
            f"{self._compute_environment_string()} {shlex.join(argv)}",
            in_data=package + options["stdin"].encode(),
        )
        outcome: dict[str, Any] = {"changed": not options["read_only"], "failed": done["rc"] != 0}
        if outcome["failed"]:
            outcome["msg"] = f"{options['command'][0]} exited with status {done['rc']}."
        return outcome | result(
            done["rc"], between_marks(done["stdout"]), between_marks(done["stderr"])
        )


def archive() -> bytes:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as file:
        for path in (PACKAGE / "launcher", *sorted(PACKAGE.rglob("*.py"))):
            file.writestr(str(path.relative_to(PACKAGE.parent)), path.read_bytes())
    return content.getvalue()


def between_marks(output: str) -> str:
    """Return the program's output (P1). If Python has not started, all output explains why."""
    parts = output.split(MARK)
    return (parts[1] if len(parts) > 1 else output).rstrip("\r\n")


def result(status: int, stdout: str = "", stderr: str = "") -> dict[str, Any]:
    return {
        "rc": status,
        "stdout": stdout,
        "stdout_lines": stdout.splitlines(),
        "stderr": stderr,
        "stderr_lines": stderr.splitlines(),
    }
