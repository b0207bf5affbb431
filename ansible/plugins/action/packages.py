"""Installs packages with apt-get.

Ansible's apt module needs Python on the host, fails if any source is dead, and cannot install two
files that depend on each other's version.

Invariants:
* No package is removed, and no edited configuration file is replaced.
* Without `upgrade`, apt is not asked for a package that is installed, because an upgrade may
  restart a service.
* An upgrade fails if a source of its packages is dead. It would otherwise report an outdated
  package as the newest. Any other dead source causes a warning.
"""

import re
import shlex
import time
from subprocess import CompletedProcess
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible.utils.display import Display

OPTIONS = {
    "names": {"type": "list", "elements": "str", "required": True},
    "upgrade": {"type": "bool", "default": False},
    "recommends": {"type": "bool", "default": False},
    "download_only": {"type": "bool", "default": False},
    "lock_seconds": {"type": "int", "default": 600},
}
ENVIRONMENT = ("env", "DEBIAN_FRONTEND=noninteractive", "LC_ALL=C")
INSTALL = ("apt-get", "install", "-qy", "--no-remove", "-oDPkg::Options::=--force-confold")
# Finishes an interrupted installation. If that needs package files, their installation does it.
REPAIR = f"""
if [ -n "$(ls /var/lib/dpkg/updates; dpkg --audit)" ]; then
    dpkg --force-confold --configure --pending
    {shlex.join(INSTALL)} --fix-broken
fi
"""
HELD_LOCK = re.compile(r"Could not get lock .*")
DEAD_SOURCE = re.compile(r"^Err:\d+ (\S+ [^\s/]+)", re.MULTILINE)  # The URI and the suite.
PAUSE_SECONDS = 3
SHOWN_LINES = 20


class ActionModule(ActionBase):
    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        _, options = self.validate_argument_spec(OPTIONS)
        self._host_name = self._task.delegate_to or task_vars["inventory_hostname"]
        self._lock_seconds = options["lock_seconds"]
        # An upgrade may restart a service.
        names = options["names"] if options["upgrade"] else self._missing(options["names"])
        if not names or (self._task.check_mode and not options["upgrade"]):
            return {"changed": bool(names), "packages": names}
        install = [*INSTALL, *([] if options["recommends"] else ["--no-install-recommends"])]
        if not self._task.check_mode:
            self._execute("sh", "-c", REPAIR)
            self._update_indexes(upgraded=names if options["upgrade"] else [])
        if self._task.check_mode or options["download_only"]:
            plan = self._require(*install, "--simulate", "--", *names)
            packages = re.findall(r"^Inst ([^\s:]+)", plan, re.MULTILINE)
            if not self._task.check_mode:
                self._require(*install, "--download-only", "--", *names)
        else:
            log = self._require(*install, "--", *names)
            packages = re.findall(r"^Setting up ([^\s:]+)", log, re.MULTILINE)
        return {"changed": bool(packages), "packages": packages}

    def _missing(self, names: list[str]) -> list[str]:
        row = r"\n${Package} ${db:Status-Status}\n"
        rows = self._execute("dpkg-query", "--show", "--showformat", row, "--", *names).stdout
        return [name for name in names if f"{name} installed" not in rows.splitlines()]

    def _update_indexes(self, upgraded: list[str]) -> None:
        done = self._execute("apt-get", "update", "-q", "--error-on=any")
        if done.returncode == 0:
            return
        dead = DEAD_SOURCE.findall(done.stdout)
        # A dead source would make an outdated package look like the newest.
        for name in (one for one in upgraded if not one.endswith(".deb")):
            offers = self._require("apt-cache", "madison", "--", name)
            # keel's pin forbids a package of that name from any other source.
            is_forbidden = "Candidate: (none)" in self._require("apt-cache", "policy", "--", name)
            if (
                is_forbidden
                or " | " not in offers
                or any(f"| {source}/" in offers for source in dead)
            ):
                raise AnsibleActionFail(
                    f"apt cannot read the source of {name}. Correct the error that "
                    f"`apt-get update` shows on {self._host_name}, and run the playbook again.\n"
                    f"{last_lines(done.stderr)}"
                )
        Display().warning(
            f"{self._host_name}: apt cannot read every source, and uses the others. "
            f"{last_lines(done.stderr)}"
        )

    def _require(self, *argv: str) -> str:
        done = self._execute(*argv)
        if done.returncode != 0:
            raise AnsibleActionFail(
                f"`{shlex.join(argv)}` exited with status {done.returncode}:\n"
                f"{last_lines(done.stdout + done.stderr)}"
            )
        return done.stdout

    def _execute(self, *argv: str) -> CompletedProcess[str]:
        """Run a command as soon as apt's locks are free. apt itself waits only for dpkg's lock."""
        command = f"{self._compute_environment_string()} {shlex.join([*ENVIRONMENT, *argv])}"
        deadline = time.monotonic() + self._lock_seconds
        shown = ""
        while True:
            # Without input, Ansible would allocate a terminal, which mixes the two outputs.
            done = self._low_level_execute_command(command, in_data=b"\n")
            held = HELD_LOCK.search(done["stderr"])
            if done["rc"] == 0 or not held:
                return CompletedProcess(argv, done["rc"], done["stdout"], done["stderr"])
            if time.monotonic() >= deadline:
                raise AnsibleActionFail(
                    f"{held[0]}. Run the playbook again when that process has ended."
                )
            if held[0] != shown:
                shown = held[0]
                Display().display(f"{self._host_name}: waiting for apt: {shown}")
            time.sleep(PAUSE_SECONDS)


def last_lines(text: str) -> str:
    return "\n".join(text.splitlines()[-SHOWN_LINES:])
