"""keel's errors. Each has a stable code, an exit status, a summary and a remedy.

The summary says what is wrong. The remedy says what to do, in the imperative, and names a command.
Both begin in lower case and have no final period. Work that is only not finished yet is not an
error, but an outcome (keel.results.outcome).
"""

from __future__ import annotations

import errno
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from enum import IntEnum
from pathlib import Path
from typing import ClassVar

from keel.results.remedy import Remedy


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
    """The base class of keel's errors. Only its subclasses are raised."""

    code: ClassVar[str] = "keel"
    exit: Exit = Exit.INTERNAL  # `after_change` may override the status of the class
    is_taken_back = False
    """See `taking_back`."""
    for_others: ClassVar[str | None] = "the request failed because of a local error"
    """The text that other nodes get instead of the summary, or None if the summary may be sent.

    A summary may name local paths and quote programs. The other node prints this text after the
    name of the member that failed.
    """
    for_others_remedy: ClassVar[str | None] = None
    """The remedy that other nodes get. By default they are referred to this node's journal."""

    def __init__(self, summary: str, remedy: str | Remedy) -> None:
        self._summary = summary
        self.advice = Remedy.of(remedy)  # The remedy as data. The field's name is public.
        self.rule = self.code
        self.text = summary  # in a PeerError, this is the summary without the member's name

    def summary(self) -> str:
        return self._summary

    def remedy(self) -> str:
        return str(self.advice)

    def __str__(self) -> str:
        return f"{self._summary} ({self.code})"


@contextmanager
def after_change(*, changed: bool = True) -> Iterator[None]:
    """Enclose the steps that follow a command's first change.

    The statuses REFUSED and LOCKED promise that nothing was changed. So such an error keeps its
    code and its rule, but exits with INCOMPLETE. The `keel` command does that by itself once a
    file has changed after `Host.begin`. A flow needs this function where its first change may be
    elsewhere: in etcd, in a unit, or on another member.
    """
    try:
        yield
    except KeelError as error:
        if changed and error.exit in (Exit.REFUSED, Exit.LOCKED):
            error.exit = Exit.INCOMPLETE
        raise


@contextmanager
def taking_back() -> Iterator[None]:
    """Enclose a command's first changes, if they are undone when an error occurs."""
    try:
        yield
    except KeelError as error:
        error.is_taken_back = True
        raise


class UsageError(KeelError):
    """The command line is not valid.

    The remedy refers to the help of `command`, and suggests the command line `meant`, if any.
    """

    code = "usage"
    exit = Exit.USAGE

    def __init__(self, problem: str, *, command: str = "keel", meant: str = "") -> None:
        guess = f"did you mean `{meant}`? If not, " if meant else ""
        super().__init__(problem, f"{guess}see `{command} --help`")
        self.command = command


class OutputLost(KeelError):
    """Writing to standard output failed, for example because a disk is full."""

    code = "output-lost"
    exit = Exit.INCOMPLETE

    def __init__(self, error_number: int) -> None:
        super().__init__(
            f"cannot write to standard output: {os.strerror(error_number).lower()}",
            "send the output to a writable file or to a terminal. Any changes that the command"
            " made remain in effect",
        )


class NotRoot(KeelError):
    code = "not-root"
    exit = Exit.NOT_ROOT

    def __init__(self) -> None:
        super().__init__(
            "this command needs root privileges",
            "open a root shell with `sudo -i`, and run the command there",
        )


class SpecError(KeelError):
    """The spec is not valid. `where` is the dotted path of the bad value."""

    code = "spec-invalid"
    exit = Exit.USAGE
    for_others = "/etc/keel/spec.yaml is not valid"

    def __init__(
        self, where: str, problem: str, *, file: Path | None = None, remedy: str = ""
    ) -> None:
        places = [str(place) for place in (file, where) if place]
        super().__init__(
            ": ".join((*places, problem)),
            remedy or "fix the file, then run `keel spec check`. docs/spec.md lists every setting",
        )
        self.where = where
        self.problem = problem


class Refused(KeelError):
    """A rule forbids the operation, and nothing was changed. `rule` is that rule's stable name."""

    code = "refused"
    exit = Exit.REFUSED
    for_others = None

    def __init__(self, rule: str, text: str, remedy: str | Remedy) -> None:
        super().__init__(text, remedy)
        self.rule = rule


class BadValue(KeelError):
    """A value from outside does not parse. `path` is the value's position in its document."""

    code = "bad-value"
    exit = Exit.REFUSED
    for_others = None

    def __init__(self, path: str, problem: str, *, remedy: str = "") -> None:
        self.path = ascii(path)[1:-1]  # the keys in the path come from outside, too
        self.problem = problem
        super().__init__(
            f"{self.path or 'invalid data'}: {problem}",
            remedy or "check that both nodes run the same version of keel, then try again",
        )


class BadSignature(KeelError):
    """A signature, a MAC or an envelope failed verification."""

    code = "bad-signature"
    exit = Exit.REFUSED
    for_others = None

    def __init__(
        self, what: str, problem: str = "failed verification", *, remedy: str = ""
    ) -> None:
        super().__init__(
            f"{what} {problem}", remedy or "do not use this data. Get a new copy from its source"
        )


class PkiRejected(KeelError):
    """A certificate, a certificate request or a CRL violates keel's certificate profile."""

    code = "pki-rejected"
    exit = Exit.REFUSED
    http = 403  # for other programs that answer a request with this error
    for_others = None

    def __init__(self, check: str, *, got: str, expected: str) -> None:
        super().__init__(
            f"certificate check {check} failed: got {got}, expected {expected}",
            "keep the current certificates. Run `keel mesh status` to find the signer. On that"
            " member, first follow the hints of `keel mesh status` about clocks and the root"
            " certificate",
        )
        self.check = check
        self.got = got
        self.expected = expected


class PeerError(KeelError):
    """A member refused a request, sent an invalid response, or did not respond.

    `signed_at` is the time in a signed refusal, which proves that the member is running. `shut`
    means that opening the TCP connection timed out, as happens when a firewall drops packets.
    `error_number` is the kernel's reason for a failed connection.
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
        remedy: str | Remedy = "",
        signed_at: datetime | None = None,
        shut: bool = False,
        error_number: int | None = None,
    ) -> None:
        super().__init__(
            f"{member}: {text}",
            remedy or f"run `keel mesh status` on {member} and follow its hints, then try again",
        )
        self.signed_at = signed_at
        self.shut = shut
        self.error_number = error_number
        self.member = member
        self.reason = reason
        self.text = text


class EtcdError(KeelError):
    """etcd's gateway returned an error, or did not respond.

    The client knows only addresses. A caller that knows the member's name adds it as `member`.
    """

    code = "etcd"
    exit = Exit.INCOMPLETE
    for_others = None

    def __init__(self, grpc_code: int, message: str, *, member: str = "", remedy: str = "") -> None:
        self.grpc_code = grpc_code
        self.message = "".join(char if char.isprintable() else "?" for char in message)
        request = f"etcd request to {member}" if member else "etcd request"
        where = f" on {member}" if member else ""
        super().__init__(
            f"{request} failed: {self.message}",
            remedy
            or f"run `keel mesh etcd status` and `journalctl -u etcd`{where}. Fix the problem that"
            " they show, then try again",
        )


class AlertFailed(KeelError):
    code = "alert-failed"
    exit = Exit.INCOMPLETE

    def __init__(self, problem: str) -> None:
        super().__init__(
            f"cannot deliver an alert: {problem}",
            "check monitor.channels in /etc/keel/spec.yaml, then run `keel mesh etcd alert --test`",
        )
        self.problem = problem


_POINTERS = r'(?m)\n(?:.*\n[ \t~]*\^[ ~^]*|Command failed -:\d+|See "systemctl status .*)$'
"""The lines that nft, ip and systemctl print after the cause of a failure."""


class ProcFailed(KeelError):
    code = "program-failed"
    for_others = "a program that keel ran has failed"

    def __init__(
        self, argv: Sequence[str], returncode: int, stderr_tail: str, *, summary: str = ""
    ) -> None:
        """With a `summary`, `argv` was not run: it is the command that shows the cause."""
        lines = re.sub(_POINTERS, "", stderr_tail).strip().splitlines()
        if returncode < 0:
            failure = f"{argv[0]} was killed by signal {-returncode}"
        else:
            failure = f"{argv[0]} failed with exit status {returncode}"
        suggested = re.search(r'See "(systemctl status [\w@.-]+)"', stderr_tail)
        command = suggested[1] if suggested else " ".join(argv)
        remedy = f"fix the cause that the output of `{command}` shows, then try again"
        if argv[-1] == "-":  # Typed by hand, the command would wait for input.
            remedy = "fix that cause, then try again. `keel mesh doctor` checks this machine"
        super().__init__(summary or (f"{failure}: {lines[-1]}" if lines else failure), remedy)
        self.returncode = returncode
        self.stderr_tail = stderr_tail


class PortTaken(KeelError):
    code = "port-taken"
    exit = Exit.INCOMPLETE

    def __init__(self, port: int) -> None:
        super().__init__(
            f"UDP port {port} is already in use",
            f"find the program with `ss -lunp 'sport = :{port}'`, or the WireGuard interface with"
            " `wg show all listen-port`, and stop it. Otherwise, set"
            " network.wireguard.port in /etc/keel/spec.yaml to a free port, and update the firewall"
            " and any endpoints. A member then needs `keel spec apply`. Repeat the failed command",
        )


class StateCorrupt(KeelError):
    """A state file is missing or cannot be read.

    keel.mesh.reconcile.repair.replacements can replace such a file, unless the file is a key.
    """

    code = "state-corrupt"
    exit = Exit.REFUSED
    for_others = "a state file of keel is damaged or missing"

    def __init__(self, path: Path, problem: str) -> None:
        remedy = (
            f"restore {path} from a backup, and no other file. Without a backup, see"
            " state-corrupt in docs/trouble.md"
        )
        if path.suffix != ".key":
            remedy = (
                "run `keel mesh sync` and `keel mesh etcd tend`, which repair most state files."
                f" If the error remains, {remedy}"
            )
        super().__init__(f"{path}: {problem}", remedy)
        self.path = path
        self.problem = problem


class DiskTrouble(KeelError):
    """A file operation failed: the disk is full, read-only or broken, or access was denied."""

    code = "disk-trouble"
    exit = Exit.INCOMPLETE
    for_others = "a disk operation failed"

    def __init__(self, path: Path, error_number: int, *, directory: Path | None = None) -> None:
        """`directory` is on the failing file system. The default is the path's parent."""
        quoted, place = shlex.quote(str(path)), shlex.quote(str(directory or path.parent))
        match error_number:
            case errno.ENOSPC:
                remedy = (
                    f"free some disk space (see `df -h {place}`) or inodes (see `df -i {place}`),"
                    " then run the same command again"
                )
            case errno.EDQUOT:
                remedy = (
                    f"free some disk space (see `df -h {place}`) or raise the disk quota, then run"
                    " the same command again"
                )
            case errno.EROFS:
                remedy = (
                    f"run `findmnt -T {place}` to see the mount, and `dmesg` to see disk errors."
                    " Make the file system writable, then run the same command again"
                )
            case errno.EACCES | errno.EPERM:
                remedy = (
                    f"check the permissions with `namei -l {quoted}`, or run the command as root"
                )
            case errno.ENOENT:
                remedy = (
                    f"run `namei -l {quoted}` to see which part of the path is missing. Create a"
                    " missing directory or correct the path, then run the command again"
                )
            case _:
                remedy = (
                    f"check the path with `namei -l {quoted}` and the disk with `dmesg`, then run"
                    " the same command again"
                )
        super().__init__(f"{path}: {os.strerror(error_number).lower()}", remedy)
        self.path = path
        self.error_number = error_number


class LockHeld(KeelError):
    code = "locked"
    exit = Exit.LOCKED
    for_others = "another keel command is running"
    for_others_remedy = "try again in a moment"

    def __init__(self, pid: int | None, what: str, *, is_stopped: bool = False) -> None:
        owner = f"process {pid}" if pid else "another process"
        remedy = "wait until that process has finished, then run the same command again"
        if is_stopped:
            owner += ", which is stopped"
            remedy = (
                f"continue that process with `fg` in its shell, or end it with `kill {pid} && kill"
                f" -CONT {pid}`. Then run the same command again"
            )
        super().__init__(f"the lock for {what} is held by {owner}", remedy)


class DeadlinePassed(KeelError):
    code = "deadline"
    exit = Exit.INCOMPLETE
    for_others = None

    def __init__(self, what: str, waiting_for: str) -> None:
        super().__init__(
            f"{what} timed out while waiting for {waiting_for}",
            "run the same command again to continue",
        )


class Internal(KeelError):
    code = "internal"
    for_others = "a bug in keel"

    def __init__(self, problem: str) -> None:
        super().__init__(
            f"a bug in keel: {problem}",
            'see "Reporting a bug" in docs/trouble.md',
        )
