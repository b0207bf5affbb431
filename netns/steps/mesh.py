"""Runs keel's mesh commands on appliances, and reads `keel mesh status --json`."""

from __future__ import annotations

import base64
import contextlib
import json
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from netns import clock as shift, inside
from netns.images.image import say
from netns.machines import anchor
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Mode, Name

JOIN_SECONDS = WHOLE_SECONDS = BOOTSTRAP_SECONDS = PATIENCE_SECONDS
JOIN = ["keel", "mesh", "join", "--token-file", "-"]
CREATE = ["keel", "mesh", "create"]
CREATE_WITHOUT_KEY = [
    *("sh", "-c", 'exec "$(dirname "$(realpath "$(command -v keel)")")/python3" -c "$0"'),
    (Path(inside.__file__).parent / "create_without_key.py").read_text(),
]
"""Runs in the Python beside the command `keel`, which may be in a virtual environment."""
KEY_FILE = "/root/recovery.key"
STATE = "var/lib/keel/mesh"

Status = dict[str, Any]


def version(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["keel", "--version"]).stdout.strip()


def create(lab: Lab, name: Name, *, with_key: bool = True) -> None:
    """Create the mesh, and move its recovery key off the machine, as the guide says."""
    lab.exec(name, CREATE if with_key else CREATE_WITHOUT_KEY, timeout=JOIN_SECONDS)
    # The releases up to 0.11.0 make no key.
    if lab.exec(name, ["test", "-e", KEY_FILE], check=False).returncode == 0:
        take_key(lab, name)


def create_earlier(lab: Lab, name: Name, clock: str) -> None:
    """Like `create`, with the command's clock shifted."""
    lab.exec(name, shift.shifted(CREATE, clock), timeout=JOIN_SECONDS)
    take_key(lab, name)


def take_key(lab: Lab, name: Name) -> str:
    """Move the recovery key from a member to the operator, and return the key."""
    key = lab.exec(name, ["cat", KEY_FILE]).stdout
    _key_copy(lab).parent.mkdir(parents=True, exist_ok=True)
    _key_copy(lab).write_text(key)
    lab.exec(name, ["rm", KEY_FILE])
    return key


def has_recovery_key(lab: Lab) -> bool:
    return _key_copy(lab).exists()


def recovery_key(lab: Lab) -> str:
    """Return the key that the operator has taken last."""
    return _key_copy(lab).read_text()


def _key_copy(lab: Lab) -> Path:
    """The file is on a disk beside the appliances, so that a saved lab has it too."""
    return anchor.disks(lab.state().anchor_pid) / "operator/upper/recovery.key"


def invite(lab: Lab, name: Name) -> str:
    """Create an invite on a member, and return its token."""
    return lab.exec(name, ["keel", "mesh", "invite"], timeout=JOIN_SECONDS).stdout.strip()


def join(lab: Lab, name: Name, token: str) -> None:
    """Join the mesh, passing the token on standard input."""
    lab.exec(name, JOIN, input=f"{token}\n", timeout=JOIN_SECONDS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Attempt:
    """A command's exit status and JSON document. The document is empty if it was killed."""

    exit: int
    document: dict[str, Any]
    seconds: float

    @property
    def rule(self) -> str:
        """The rule that refused the command, or an empty string."""
        return str(self.document.get("rule", ""))

    def __str__(self) -> str:
        output = self.document.get("summary") or self.document.get("address") or "no output"
        return f"exit {self.exit}, {self.rule or 'no refusal'}: {output} ({self.seconds:.0f} s)"


def try_join(lab: Lab, name: Name, token: str, *, clock: str = "") -> Attempt:
    """Run `keel mesh join` without raising on failure. `clock` shifts the command's clock."""
    argv = [*JOIN, "--json"]
    begun = time.monotonic()
    done = lab.exec(
        name,
        shift.shifted(argv, clock) if clock else argv,
        input=f"{token}\n",
        timeout=JOIN_SECONDS,
        check=False,
    )
    document = json.loads(done.stdout) if done.stdout else {}
    return Attempt(exit=done.returncode, document=document, seconds=time.monotonic() - begun)


def invite_of(token: str) -> str:
    """Return the invite ID in a token. The ID follows the version and the mesh ID."""
    text = token.partition(".")[2]
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))[17:33].hex()


def invites(lab: Lab, name: Name) -> list[dict[str, str]]:
    """Return the invites that `keel mesh invite --list` shows, in no particular order."""
    argv = ["keel", "mesh", "invite", "--list", "--json"]
    found: list[dict[str, str]] = json.loads(lab.exec(name, argv).stdout)["invites"]
    return found


def record(lab: Lab, name: Name, pattern: str) -> dict[str, Any]:
    """Return the first JSON file of keel's mesh state that matches, or {} if none matches.

    The file is read from the disk, so the appliance may be off.
    """
    directory = lab.machine(name).disk / "root" / STATE
    for path in sorted(directory.glob(pattern)):
        with contextlib.suppress(FileNotFoundError):
            found: dict[str, Any] = json.loads(path.read_text())
            return found
    return {}


def status(lab: Lab, name: Name) -> Status:
    """Return the document of `keel mesh status --json`."""
    found: Status = json.loads(lab.exec(name, ["keel", "mesh", "status", "--json"]).stdout)
    return found


def is_whole(found: Status, names: Sequence[Name]) -> bool:
    """Return whether a status lists exactly these members, and all of them are up."""
    others = {member["name"]: member["state"] for member in found["members"]}
    wanted = dict.fromkeys(names, "up")
    return others | {found["self"]["name"]: "up"} == wanted


def has_cluster(found: Status) -> bool:
    """Return whether a status shows a voter whose cluster has a leader."""
    return found["etcd"]["phase"] == "voter" and bool(found["etcd"]["leader"])


def join_all(lab: Lab, names: Sequence[Name], *, with_key: bool = True) -> None:
    """Create a mesh on the first appliance, join the others, and wait until all are up.

    If the mesh qualifies for an etcd cluster, also wait until every member is a voter.
    """
    first, *others = names
    say(f"{first}: keel mesh create")
    create(lab, first, with_key=with_key)
    for name in others:
        say(f"{first}: keel mesh invite; {name}: keel mesh join")
        join(lab, name, invite(lab, first))
    wait_until_whole(lab, names)
    if len(names) >= 3 and lab.state().mode == Mode.CLOUD_ADVANCED:
        wait_for_cluster(lab, names)


def wait_until_whole(lab: Lab, names: Sequence[Name]) -> None:
    """Wait until each of these members reports all of them as up."""

    def wait(name: Name) -> None:
        whole = partial(_sees, lab, name, lambda found: is_whole(found, names))
        lab.wait(whole, WHOLE_SECONDS, f"{name} to see {', '.join(names)} up")

    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(wait, names))


def wait_for_cluster(lab: Lab, names: Sequence[Name]) -> None:
    """Wait until each of these members is a voter whose cluster has a leader."""
    for name in names:
        voter = partial(_sees, lab, name, has_cluster)
        lab.wait(voter, BOOTSTRAP_SECONDS, f"{name} to be a voter")


def _sees(lab: Lab, name: Name, judge: Callable[[Status], bool]) -> bool:
    return judge(status(lab, name))
