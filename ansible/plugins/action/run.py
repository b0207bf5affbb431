"""Runs a keel command on a host, and returns its JSON document.

Invariants:
* `stdin` goes to the command through the connection's standard input. A module would receive it
  among its arguments, which Ansible writes to the host's disk unless pipelining is on.
* (R1) A failure shows keel's error and hint, also with `no_log`. Standard output, which may have a
  token, is never part of that message.
* Success without keel's document is a failure. A playbook would otherwise take a member for a host
  without a mesh.
"""

import contextlib
import json
import re
import shlex
import time
from typing import Any

from ansible.errors import AnsibleConnectionFailure
from ansible.plugins.action import ActionBase
from ansible.utils.display import Display

OPTIONS = {
    "command": {"type": "list", "elements": "str", "required": True},
    "stdin": {"type": "str", "default": ""},
    "statuses": {"type": "list", "elements": "int", "default": [0]},
    "refusals": {"type": "list", "elements": "str", "default": []},
    "repeat_seconds": {"type": "int", "default": 0},
    "read_only": {"type": "bool", "default": False},
}
RUN_AGAIN = (4, 5)  # The command did not finish, or another command is changing the node.
PAUSE_SECONDS = 5
SHOWN_LINES = 12


class ActionModule(ActionBase):
    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        _, options = self.validate_argument_spec(OPTIONS)
        if self._task.check_mode and not options["read_only"]:
            return {"changed": True, "rc": 0, "json": {}}
        command = shlex.join(["keel", *options["command"], "--json"])
        try:
            done = self._repeat(command, options["stdin"], options["repeat_seconds"])
        except AnsibleConnectionFailure as error:
            # With `run_once`, an unreachable host ends the play even if it is to be ignored.
            if not self._task.ignore_unreachable:
                raise
            return {"changed": False, "json": {}, "msg": str(error)}
        document = parse(done["stdout"])
        result = {"changed": not options["read_only"], "rc": done["rc"], "json": document}
        # Success without keel's document is a failure.
        is_expected = done["rc"] in options["statuses"] and bool(document or done["rc"])
        if is_expected or document.get("rule") in options["refusals"]:
            return result | {"failed": False}  # Ansible would otherwise judge by `rc`.
        message = (
            f"`{command}` exited with status {done['rc']}: {explain(document, done['stderr'])}"
        )
        if self._task.no_log:
            Display().error(
                f"{self._task.delegate_to or task_vars['inventory_hostname']}: {message}"
            )
        return result | {"changed": False, "failed": True, "msg": message}

    def _repeat(self, command: str, stdin: str, seconds: int) -> dict[str, Any]:
        deadline = time.monotonic() + seconds
        while True:
            # Without input, Ansible would allocate a terminal, on which keel waits for an operator.
            done: dict[str, Any] = self._low_level_execute_command(
                command, in_data=f"{stdin}\n".encode()
            )
            if done["rc"] not in RUN_AGAIN or time.monotonic() >= deadline:
                return done
            time.sleep(PAUSE_SECONDS)


def parse(output: str) -> dict[str, Any]:
    """Return keel's document. The login shell may have printed any text around it."""
    for brace in re.finditer("{", output):
        with contextlib.suppress(ValueError):
            document, _ = json.JSONDecoder().raw_decode(output, brace.start())
            if "schema" in document or "remedy" in document:
                return dict(document)
    return {}


def explain(document: dict[str, Any], stderr: str) -> str:
    """Return the error, or else keel's last notes and the warnings of a status (R1)."""
    if "summary" in document:
        return f"{document['summary']}. Hint: {document['remedy']}"
    warnings = [f"{one['text']}. Hint: {one['remedy']}." for one in document.get("warnings", ())]
    notes = list(dict.fromkeys(stderr.splitlines()))[-SHOWN_LINES:]
    return "\n".join((*notes, *warnings)) or "The command printed no document and no error."
