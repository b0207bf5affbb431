"""keel's errors. Each has a stable code, an exit status, a summary and a remedy.

The summary is one lower-case sentence without a final period; the remedy names a command. What is
merely not ready yet is no error but an outcome (keel.outcome).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from datetime import datetime
from enum import IntEnum
from pathlib import Path
from typing import ClassVar


class Exit(IntEnum):
    DONE = 0
    DIFFERS = 1
    USAGE = 2
    REFUSED = 3
    INCOMPLETE = 4
    LOCKED = 5
    HERE_ONLY = 6
    INTERNAL = 70
    NOT_ROOT = 77


class KeelError(Exception):
    """The base class; never raised itself."""

    code: ClassVar[str] = "keel"
    exit: ClassVar[Exit] = Exit.INTERNAL
    for_others: ClassVar[str | None] = "it failed, for a reason that is its own"
    """What other nodes get instead of the summary, which may name local paths and quote programs.
    None where the summary is fit to be sent."""
    for_others_remedy: ClassVar[str | None] = None
    """The remedy for other nodes, if there is a better one than reading this node's journal."""

    def __init__(self, summary: str, remedy: str) -> None:
        self._summary = summary
        self._remedy = remedy
        self.rule = self.code
        self.text = summary  # a PeerError's lacks the member's name

    def summary(self) -> str:
        return self._summary

    def remedy(self) -> str:
        return self._remedy

    def __str__(self) -> str:
        return f"{self._summary} ({self.code})"


class UsageError(KeelError):
    """A bad command line. `command` is the one whose help explains; `meant` is a guess."""

    code = "usage"
    exit = Exit.USAGE

    def __init__(self, problem: str, *, command: str = "keel", meant: str = "") -> None:
        guess = f"did you mean `{meant}`? otherwise " if meant else ""
        super().__init__(problem, f"{guess}see `{command} --help`")
        self.command = command


class OutputLost(KeelError):
    """Writing to stdout failed: a full disk, a closed file."""

    code = "output-lost"
    exit = Exit.INCOMPLETE

    def __init__(self, error_number: int) -> None:
        super().__init__(
            f"standard output takes nothing: {os.strerror(error_number).lower()}",
            "what was done stays done; run the same command again with an output that works",
        )


class NotRoot(KeelError):
    code = "not-root"
    exit = Exit.NOT_ROOT

    def __init__(self) -> None:
        super().__init__("this command needs root", "run it again as root, for instance with sudo")


class SpecError(KeelError):
    """The operator's spec is not valid; `where` is the dotted path of the bad value."""

    code = "spec-invalid"
    exit = Exit.USAGE
    for_others = "its spec cannot be read"

    def __init__(self, where: str, problem: str, *, file: Path | None = None) -> None:
        places = [str(place) for place in (file, where) if place]
        super().__init__(": ".join((*places, problem)), "mend the spec, then run `keel spec check`")
        self.where = where
        self.problem = problem


class Refused(KeelError):
    """A rule forbids it and nothing was changed; `rule` is the stable reason within this code."""

    code = "refused"
    exit = Exit.REFUSED
    for_others = None

    def __init__(self, rule: str, text: str, remedy: str) -> None:
        super().__init__(text, remedy)
        self.rule = rule


class BadValue(KeelError):
    """A value that came from outside does not parse; `path` leads to it inside its document."""

    code = "bad-value"
    exit = Exit.REFUSED
    for_others = None

    def __init__(self, path: str, problem: str, *, remedy: str = "") -> None:
        self.path = ascii(path)[1:-1]  # its keys come from outside
        self.problem = problem
        super().__init__(
            f"{self.path or 'value'}: {problem}",
            remedy or "ask its sender for it again; both sides should run the same version of keel",
        )


class BadSignature(KeelError):
    """A signature, a MAC or an envelope does not verify."""

    code = "bad-signature"
    exit = Exit.REFUSED
    for_others = None

    def __init__(self, what: str, problem: str = "does not verify", *, remedy: str = "") -> None:
        super().__init__(
            f"{what} {problem}", remedy or "do not use it; get it again from the node that made it"
        )


class PkiRejected(KeelError):
    """A certificate, request or CRL does not fit the profile."""

    code = "pki-rejected"
    exit = Exit.REFUSED
    http = 403  # for other programs that answer a request with this error
    for_others = None

    def __init__(self, check: str, *, got: str, expected: str) -> None:
        super().__init__(
            f"certificate check {check}: got {got}, expected {expected}",
            "keep the old one in use and look at `keel mesh status`; it names the signer to ask",
        )
        self.check = check
        self.got = got
        self.expected = expected


class PeerError(KeelError):
    """A member answered wrongly, refused, or did not answer.

    `signed_at` is the time in a signed refusal, which proves the member alive. `shut`: the TCP
    connection timed out, as it does behind a firewall.
    """

    code = "peer"
    exit = Exit.INCOMPLETE
    for_others = None

    def __init__(
        self,
        member: str,
        reason: str,
        text: str,
        *,
        remedy: str = "",
        signed_at: datetime | None = None,
        shut: bool = False,
    ) -> None:
        super().__init__(
            f"{member}: {text}",
            remedy or f"look at `keel mesh status` on {member}, then run this again",
        )
        self.signed_at = signed_at
        self.shut = shut
        self.member = member
        self.reason = reason
        self.text = text


class EtcdError(KeelError):
    """etcd's gateway answered with an error, or not at all."""

    code = "etcd"
    exit = Exit.INCOMPLETE
    for_others = None

    def __init__(self, grpc_code: int, message: str) -> None:
        self.grpc_code = grpc_code
        self.message = "".join(char if char.isprintable() else "?" for char in message)
        super().__init__(
            f"etcd says: {self.message}",
            "`keel mesh etcd status` and `journalctl -u etcd` say why; then run this again",
        )


class AlertFailed(KeelError):
    code = "alert-failed"
    exit = Exit.INCOMPLETE

    def __init__(self, problem: str) -> None:
        super().__init__(
            f"an alert was not taken: {problem}",
            "see monitor.channels in the spec; `keel mesh etcd alert --test` tries each",
        )
        self.problem = problem


class ProcFailed(KeelError):
    code = "program-failed"
    for_others = "a program on it failed"

    def __init__(self, argv: Sequence[str], returncode: int, stderr_tail: str) -> None:
        lines = stderr_tail.strip().splitlines()
        how = f"signal {-returncode}" if returncode < 0 else f"status {returncode}"
        super().__init__(
            f"{argv[0]} ended with {how}" + (f": {lines[-1]}" if lines else ""),
            f"try it by hand: `{' '.join(argv)}`",
        )
        self.returncode = returncode
        self.stderr_tail = stderr_tail


class PortTaken(KeelError):
    code = "port-taken"
    exit = Exit.INCOMPLETE

    def __init__(self, port: int) -> None:
        super().__init__(
            f"another program has UDP port {port}",
            f"`ss -lunp 'sport = :{port}'` names it: stop it, or choose another port in the"
            " spec: network.wireguard.port; then run the same command again",
        )


class StateCorrupt(KeelError):
    """A state file cannot be read. keel.mesh.reconcile.repair.replacements replaces all but
    keys."""

    code = "state-corrupt"
    exit = Exit.REFUSED
    for_others = "a file of its state cannot be read"

    def __init__(self, path: Path, problem: str) -> None:
        sync = "`keel mesh sync` and `keel mesh etcd tend` replace most files; where they cannot, "
        super().__init__(
            f"{path}: {problem}",
            f"{'' if path.suffix == '.key' else sync}put {path} back from a backup, that"
            " one file alone; docs/trouble.md says what to do without one",
        )
        self.path = path
        self.problem = problem


class DiskTrouble(KeelError):
    """The file system would not do what keel asked: full, read-only, not permitted, broken."""

    code = "disk-trouble"
    exit = Exit.INCOMPLETE
    for_others = "its disk does not do what keel asked"

    def __init__(self, path: Path, error_number: int) -> None:
        match error_number:
            case errno.ENOSPC | errno.EDQUOT:
                remedy = f"make room (`df -h {path.parent}`), then run the same command again"
            case errno.EROFS:
                remedy = f"see why it is read-only (`findmnt -T {path.parent}`), then run it again"
            case errno.EACCES | errno.EPERM:
                remedy = f"check the permissions (`namei -l {path}`), or run the command as root"
            case _:
                remedy = f"look at `namei -l {path}` and `dmesg`, then run the same command again"
        super().__init__(f"{path}: {os.strerror(error_number).lower()}", remedy)
        self.path = path
        self.error_number = error_number


class LockHeld(KeelError):
    code = "locked"
    exit = Exit.LOCKED
    for_others = "another command is at work on it"
    for_others_remedy = "try again in a moment"

    def __init__(self, pid: int | None, what: str) -> None:
        by = f"process {pid}" if pid else "another process"
        super().__init__(f"{what} is held by {by}", "wait until it is done, then run this again")


class DeadlinePassed(KeelError):
    code = "deadline"
    exit = Exit.INCOMPLETE
    for_others = None

    def __init__(self, what: str, waiting_for: str) -> None:
        super().__init__(
            f"{what} took too long; still waiting for {waiting_for}",
            "run the same command again; it goes on where it stopped",
        )


class Internal(KeelError):
    code = "internal"
    for_others = "a bug in keel"

    def __init__(self, problem: str) -> None:
        super().__init__(
            f"a bug in keel: {problem}", "report it with the output of the same command and -v"
        )
