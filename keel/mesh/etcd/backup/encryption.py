"""Encrypts and decrypts copies of snapshots, in keel's own format or with `age`.

(E1) The recipient decides the format of a new copy. The first line tells the format of an old one.
(E2) A private key reaches `age` on its standard input, never as an argument.
(E3) A decrypted file has mode 0600, and gets its name only when it is complete.
"""

import base64
import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from keel import text_input
from keel.errors import BadSignature, BadValue, ProcFailed, Refused
from keel.mesh.etcd.backup.copy_formats import FIRST_LINES
from keel.mesh.membership.key_pairs import KEY_BYTES, wg_pair
from keel.mesh.node import store
from keel.ports import Host
from keel.spec.recipient import Format, format_for
from keel.types import Secret, WgKey

MAX_KEY_BYTES = 64 << 10
AGE_SECONDS = 3600.0  # for etcd's largest database on a slow disk
NOT_FOUND = 127
_AGE_KEY = re.compile(r"^AGE-SECRET-KEY-", re.MULTILINE)
_SSH_KEY = re.compile(r"^-----BEGIN .*PRIVATE KEY-----.*", re.MULTILINE | re.DOTALL)


def encrypt(host: Host, file: Path, recipient: str, to: Path) -> None:
    """Encrypt `file` into the new file `to`. The caller removes `to`, also after a failure."""
    if format_for(recipient) is Format.SEALED:
        host.snapshots.encrypt(file, to, WgKey(recipient))
        return
    try:
        _run_age(host, ("--encrypt", f"--recipient={recipient}"), file, to)
    except ProcFailed as error:
        raise Refused(
            "age-failed",
            f"age could not encrypt the snapshot: {_reason(error)}",
            "check backup.recipient in the spec, and the free space with `df -h /var/lib/keel`",
        ) from error


def is_encrypted(host: Host, file: Path) -> bool:
    """Whether the file is an encrypted copy in either format. DiskTrouble if it cannot be read."""
    return _format_of(host, file) is not None


def decrypt(host: Host, file: Path, key: Path, to: Path) -> None:
    """Decrypt a copy into the new file `to` (E3). BadValue if `key` is no private key for this
    format; BadSignature if the copy is damaged or is encrypted for another key."""
    kind = _format_of(host, file)
    if kind is None:
        raise BadSignature(
            str(file),
            "is not an encrypted copy",
            remedy="a copy that is not encrypted needs no key:"
            f" `keel mesh etcd restore {_quote(file)} --dry-run` reads it",
        )
    text = _read_key(key)
    partial = to.with_name(f"{to.name}.keel-part")  # not hidden: a kill leaves secret data in it
    host.console.waiting(f"decrypting {file}")
    host.files.remove(partial)  # left by an interrupted run
    try:
        if kind is Format.SEALED:
            _decrypt_sealed(host, file, key, text, partial)
        else:
            _decrypt_age(host, file, key, text, partial)
        host.files.rename(partial, to)
    finally:
        host.files.remove(partial)


def make_key(host: Host, file: Path) -> WgKey:
    """Write a new private key for keel's own format to `file`, and return the public key."""
    begin_new_file(host, file)
    pair = wg_pair(Secret(host.random.bytes(KEY_BYTES)))
    host.files.write(file, base64.b64encode(pair.private.reveal()) + b"\n")
    return pair.public


def begin_new_file(host: Host, file: Path) -> None:
    store.refuse_existing(host, file)
    host.begin((True, "write", str(file), "a new file that only its owner can read"))


def _format_of(host: Host, file: Path) -> Format | None:
    head = host.snapshots.head(file, max(map(len, FIRST_LINES)))
    return next((kind for line, kind in FIRST_LINES.items() if head.startswith(line)), None)


def _read_key(key: Path) -> str:
    """The key file without what editors add: a BOM, CRLF, indentation, comments."""
    try:
        text = text_input.decode_text(text_input.read_file(key, max_bytes=MAX_KEY_BYTES))
    except text_input.UnreadableFile as error:
        raise _bad_key(key, f"not a key file: {error.problem}") from error
    except ValueError as error:
        raise _bad_key(key, "not a key file: it is not text") from error
    lines = (line.strip() for line in text.splitlines())
    return "".join(f"{line}\n" for line in lines if not line.startswith("#"))


def _decrypt_sealed(host: Host, file: Path, key: Path, text: str, to: Path) -> None:
    try:
        private = wg_pair(Secret(base64.b64decode(text.strip(), validate=True))).private
    except (ValueError, BadValue) as error:
        problem = f"not a key of `keel mesh etcd backup key`, which {file.name} needs"
        raise _bad_key(key, problem) from error
    try:
        key_fits = host.snapshots.decrypt(file, to, private)
    except BadSignature as error:
        raise _damaged(file) from error
    if not key_fits:
        raise _other_key(file, key)


def _decrypt_age(host: Host, file: Path, key: Path, text: str, to: Path) -> None:
    by_hand = Refused(
        "key-needs-terminal",
        f"{key} needs a passphrase or a plugin, and only age itself can ask for that",
        f"run `(umask 077; age --decrypt -i {_quote(key)} -o snapshot.db {_quote(file)})`",
    )
    if text.encode().startswith(tuple(FIRST_LINES)) or "AGE-PLUGIN-" in text:
        raise by_hand
    if ssh_key := _SSH_KEY.search(text):
        text = ssh_key[0]
    elif not _AGE_KEY.search(text):
        raise _bad_key(key, f"not a key of age or a private SSH key, which {file.name} needs")
    try:
        _run_age(host, ("--decrypt", "--identity=-"), file, to, stdin=text.encode())
    except ProcFailed as error:
        reason = _reason(error)
        if "passphrase" in reason or "public key" in reason:
            raise by_hand from error
        if "no identity matched" in reason:
            raise _other_key(file, key) from error
        if reason.startswith('reading "-"'):  # not quoted: age may repeat a part of the key
            raise _bad_key(key, "not a key that age accepts: damaged, or of another type") from None
        if f"write {to}" in reason:
            raise Refused(
                "age-failed",
                f"age could not write the snapshot: {reason.rpartition(': ')[2]}",
                f"check the free space with `df -h {_quote(to.parent)}`, then run this again",
            ) from error
        raise _damaged(file) from error
    host.snapshots.sync(to)


def _run_age(host: Host, options: Sequence[str], file: Path, to: Path, stdin: bytes = b"") -> None:
    host.files.write(to, b"")  # age keeps the mode of an existing file (E3)
    try:
        argv = ("age", *options, f"--output={to}", "--", str(file))
        host.proc.run(argv, stdin=stdin, timeout_seconds=AGE_SECONDS)
    except ProcFailed as error:
        if error.returncode != NOT_FOUND:
            raise
        raise Refused(
            "age-missing",
            "the program age is not installed, and copies for age and SSH keys need it",
            "run `apt install age`, then run this again",
        ) from error


def _reason(error: ProcFailed) -> str:
    """age's error message, without the lines of advice that follow it."""
    found = re.search(r"age: error: (.*)", error.stderr_tail)
    return found[1] if found else error.summary()


def _bad_key(key: Path, problem: str) -> BadValue:
    remedy = "pass the private key that belongs to backup.recipient: --key FILE"
    return BadValue(str(key), problem, remedy=remedy)


def _other_key(file: Path, key: Path) -> BadSignature:
    return BadSignature(
        str(file),
        f"is not encrypted for the key in {key}",
        remedy="pass the private key of the backup.recipient that was set when the copy was made",
    )


def _damaged(file: Path) -> BadSignature:
    return BadSignature(
        str(file), "is truncated or damaged", remedy="fetch the file again, or use another copy"
    )


def _quote(path: Path) -> str:
    return shlex.quote(str(path))
