"""Encrypts and decrypts copies of snapshots, in keel's own format or with `age`.

The recipient decides the format of a new copy. The first line of an existing copy shows its format.

Invariants:
(E1) No message quotes any part of a private key.
(E2) keel passes a private key to `age` on standard input, never as an argument.
(E3) A decrypted file has mode 0600, and gets its final name only when it is complete.
"""

import base64
import re
import shlex
from collections.abc import Sequence
from pathlib import Path

from keel import text_input
from keel.errors import BadSignature, BadValue, KeelError, ProcFailed, Refused
from keel.mesh.etcd.backup.copy_formats import FIRST_LINES
from keel.mesh.membership.key_pairs import KEY_BYTES, wg_pair
from keel.mesh.node import store
from keel.ports import Host
from keel.spec.recipient import Format, format_for
from keel.types import Secret, WgKey

MAX_KEY_BYTES = 64 << 10
AGE_SECONDS = 3600.0  # enough for etcd's largest database on a slow disk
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
            "check backup.recipient in the spec, and the free disk space (`df -h /var/lib/keel`)",
        ) from error


def new_age_identity(host: Host) -> Secret:
    """Return the content of a new key file. A comment in it has the public key."""
    return Secret(_run(host, ("age-keygen",)))


def age_public_key(host: Host, key: Path) -> str | None:
    """Compute the public key of an age key. Returns None if the file has no valid private key."""
    try:
        public = _run(host, ("age-keygen", "-y"), stdin=_read_key(key).encode()).split()
    except (BadValue, ProcFailed):
        return None
    return public[0].decode() if len(public) == 1 else None


def encrypt_secret(host: Host, secret: Secret, recipient: str) -> bytes:
    """Encrypt a small secret to an age key or an SSH key, without writing it to a file."""
    return _run(host, ("age", "--encrypt", f"--recipient={recipient}"), stdin=secret.reveal())


def decrypt_secret(host: Host, file: Path, key: Path) -> Secret:
    """Decrypt what `encrypt_secret` returned, into memory. Raises the same errors as `decrypt`."""
    needs_terminal = Refused(
        "key-needs-terminal",
        f"{key} needs a passphrase or a plugin, and keel supports neither",
        "use a temporary copy of the key without a passphrase. `ssh-keygen -p -N '' -f COPY`"
        f" removes that of an SSH key, and `age --decrypt -o COPY {_quote(key)}`"
        " that of an age key",
    )
    identity = _age_identity(file, key, _read_key(key), needs_terminal)
    argv = ("age", "--decrypt", "--identity=-", "--", str(file))
    try:
        return Secret(_run(host, argv, stdin=identity))
    except ProcFailed as error:
        raise _why_not_decrypted(error, file, key, needs_terminal) from None


def is_encrypted(host: Host, file: Path) -> bool:
    """Whether the file is an encrypted copy. Raises DiskTrouble if it cannot be read."""
    return _format_of(host, file) is not None


def decrypt(host: Host, file: Path, key: Path, to: Path) -> None:
    """Decrypt a copy into the new file `to` (E3).

    Raises BadValue if `key` is not a private key for the copy's format. Raises BadSignature if the
    copy is damaged, or was encrypted for another key.
    """
    kind = _format_of(host, file)
    if kind is None:
        raise BadSignature(
            str(file),
            "is not an encrypted copy",
            remedy="an unencrypted snapshot needs no key. To check the file, run"
            f" `keel mesh etcd restore {_quote(file)} --dry-run` on a member",
        )
    text = _read_key(key)
    # The name is not hidden, because a killed command leaves secret data in this file.
    partial = to.with_name(f"{to.name}.keel-part")
    host.console.waiting("Decrypting the snapshot")
    host.files.remove(partial)  # an interrupted run may have left this file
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
    host.begin((True, "write", str(file), f"create {file}, readable only by its owner"))


def _format_of(host: Host, file: Path) -> Format | None:
    head = host.snapshots.head(file, max(map(len, FIRST_LINES)))
    return next((kind for line, kind in FIRST_LINES.items() if head.startswith(line)), None)


def _read_key(key: Path) -> str:
    """Read the key file, and drop what editors may add: a BOM, CRLF, indentation and comments."""
    try:
        text = text_input.decode_text(text_input.read_file(key, max_bytes=MAX_KEY_BYTES))
    except text_input.UnreadableFile as error:
        raise _bad_key(key, error.problem) from error
    except ValueError as error:
        raise _bad_key(key, "is not a text file, so it is not a key file") from error
    lines = (line.strip() for line in text.splitlines())
    return "".join(f"{line}\n" for line in lines if not line.startswith("#"))


def _decrypt_sealed(host: Host, file: Path, key: Path, text: str, to: Path) -> None:
    try:
        private = wg_pair(Secret(base64.b64decode(text.strip(), validate=True))).private
    except (ValueError, BadValue) as error:
        problem = f"is the wrong type of key. {file} needs a key from `keel mesh etcd backup key`"
        raise _bad_key(key, problem) from error
    try:
        key_fits = host.snapshots.decrypt(file, to, private)
    except BadSignature as error:
        raise _damaged(file) from error
    if not key_fits:
        raise _other_key(file, key)


def _decrypt_age(host: Host, file: Path, key: Path, text: str, to: Path) -> None:
    needs_terminal = Refused(
        "key-needs-terminal",
        f"{key} needs a passphrase or a plugin, and keel supports neither",
        "decrypt the copy with age: run"
        f" `(umask 077; age --decrypt -i {_quote(key)} -o snapshot.db {_quote(file)})`",
    )
    identity = _age_identity(file, key, text, needs_terminal)
    try:
        _run_age(host, ("--decrypt", "--identity=-"), file, to, stdin=identity)
    except ProcFailed as error:
        if f"write {to}" in (reason := _reason(error)):
            raise Refused(
                "age-failed",
                f"age could not write the snapshot: {reason.rpartition(': ')[2]}",
                f"check the free space with `df -h {_quote(to.parent)}`, then retry",
            ) from error
        raise _why_not_decrypted(error, file, key, needs_terminal) from None
    host.snapshots.sync(to)


def _age_identity(file: Path, key: Path, text: str, needs_terminal: Refused) -> bytes:
    """Return the private key in the form that age reads."""
    if text.encode().startswith(tuple(FIRST_LINES)) or "AGE-PLUGIN-" in text:
        raise needs_terminal
    if ssh_key := _SSH_KEY.search(text):
        return ssh_key[0].encode()
    if not _AGE_KEY.search(text):
        raise _bad_key(key, f"is the wrong type of key. {file} needs a private age or SSH key")
    return text.encode()


def _why_not_decrypted(
    error: ProcFailed, file: Path, key: Path, needs_terminal: Refused
) -> KeelError:
    """age's own reason is not passed on, because it may quote a part of the key (E1)."""
    reason = _reason(error)
    if "passphrase" in reason or "public key" in reason:
        return needs_terminal
    if "no identity matched" in reason:
        return _other_key(file, key)
    if reason.startswith('reading "-"'):
        return _bad_key(key, "is damaged, or is a type of key that age rejects")
    return _damaged(file)


def _run_age(host: Host, options: Sequence[str], file: Path, to: Path, stdin: bytes = b"") -> None:
    host.files.write(to, b"")  # age keeps the mode of an existing file (E3)
    _run(host, ("age", *options, f"--output={to}", "--", str(file)), stdin=stdin)


def _run(host: Host, argv: Sequence[str], *, stdin: bytes = b"") -> bytes:
    """Run a program of the package age, and return its output."""
    try:
        return host.proc.run(argv, stdin=stdin, timeout_seconds=AGE_SECONDS).stdout
    except ProcFailed as error:
        if error.returncode != NOT_FOUND:
            raise
        raise Refused(
            "age-missing",
            "the program age is not installed. keel needs age to use an age key or an SSH key",
            "run `apt install age`, then retry",
        ) from error


def _reason(error: ProcFailed) -> str:
    """age's error message, without the lines of advice that follow it."""
    found = re.search(r"age: error: (.*)", error.stderr_tail)
    return found[1] if found else error.summary()


def _bad_key(key: Path, problem: str) -> BadValue:
    remedy = "use --key FILE with the private key that belongs to backup.recipient"
    return BadValue(str(key), problem, remedy=remedy)


def _other_key(file: Path, key: Path) -> BadSignature:
    return BadSignature(
        str(file),
        f"cannot be decrypted with the key in {key}",
        remedy="use the private key for the backup.recipient that was set at the time of the copy",
    )


def _damaged(file: Path) -> BadSignature:
    return BadSignature(
        str(file), "is truncated or damaged", remedy="fetch the file again, or use another copy"
    )


def _quote(path: Path) -> str:
    return shlex.quote(str(path))
