"""Encrypts and decrypts copies of snapshots, in keel's own format or with `age`.

The recipient decides the format of a new copy. The first line of an existing copy shows its format.

Invariants:
* (E1) No message quotes any part of a private key.
* keel passes a private key to `age` on standard input, never as an argument.
* (E2) A decrypted file has mode 0600, and gets its final name only when it is complete.
"""

import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from keel.mesh.etcd.backup import key_text
from keel.mesh.etcd.backup.copy_formats import FIRST_LINES, SEALED_MAGIC
from keel.mesh.membership.key_pairs import wg_pair
from keel.mesh.node import spec_file, store
from keel.ports import Host
from keel.results.errors import BadSignature, BadValue, KeelError, ProcFailed, Refused
from keel.spec.recipient import Format, format_for
from keel.text import text_input
from keel.values.types import Secret, WgKey

MAX_KEY_BYTES = 64 << 10
AGE_SECONDS = 3600.0  # enough for etcd's largest database on a slow disk
NOT_FOUND = 127
MAX_SHOWN_RECIPIENT = 80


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
        identities = key_text.age_identities(_read_text(host, key))
        if identities is None:
            return None
        public = _run(host, ("age-keygen", "-y"), stdin=identities.reveal()).split()
    except (text_input.UnreadableFile, ProcFailed):
        return None
    return public[0].decode() if len(public) == 1 else None


def encrypt_secret(host: Host, secret: Secret, recipient: str) -> bytes:
    """Encrypt a small secret to an age key or an SSH key, without writing it to a file."""
    return _run(host, ("age", "--encrypt", f"--recipient={recipient}"), stdin=secret.reveal())


def as_key_text(content: Secret) -> Secret | None:
    """Return the text of a file that has a private key, which may be damaged or locked."""
    text = text_input.decode_text(content.reveal()[:MAX_KEY_BYTES], "replace")
    return Secret(text.encode()) if key_text.has_marker(text) or key_text.is_locked(text) else None


def decrypt_secret(host: Host, file: Path, key: Path, text: Secret | None = None) -> Secret:
    """Decrypt what `encrypt_secret` returned, into memory. Raises the same errors as `decrypt`."""
    needs_terminal = Refused(
        "key-needs-terminal",
        f"{key} needs a passphrase or a plugin, and keel supports neither",
        "use a temporary copy of the key without a passphrase. `ssh-keygen -p -N '' -f COPY`"
        f" removes that of an SSH key, and `age --decrypt -o COPY {_quote(key)}`"
        " that of an age key",
    )
    content = _read_key(host, file, key) if text is None else text.reveal().decode()
    identity = _age_identity(host, file, key, content, needs_terminal)
    argv = ("age", "--decrypt", "--identity=-", "--", str(file))
    try:
        return Secret(_run(host, argv, stdin=identity))
    except ProcFailed as error:
        raise _why_not_decrypted(host, error, file, key, needs_terminal) from None


def is_encrypted(host: Host, file: Path) -> bool:
    """Whether the file is an encrypted copy. Raises DiskTrouble if it cannot be read."""
    return _format_of(host, file) is not None


def which_key(host: Host, file: Path) -> str:
    """Name the private key for an encrypted copy, as the end of a hint.

    A copy does not name its recipient. So this is the key that this node would encrypt to now.
    """
    if _format_of(host, file) is Format.SEALED:
        return "the private key for the backup.recipient of the copy"
    earlier = "A copy from an earlier mesh or key needs the key of that time"
    with suppress(KeelError):  # a user other than root cannot read the spec or keel's state
        recipient = spec_file.load(host).backup.recipient
        if recipient and format_for(recipient) is Format.AGE:
            return f"the private key for backup.recipient, {_short(recipient)}. {earlier}"
        node = store.load(host)
        if node and (key := node.view.recovery_key):
            return f"the mesh's recovery key, {_short(key.recipient)}. {earlier}"
    return (
        "the recovery key of the mesh that made the copy. If that mesh's spec had a"
        " backup.recipient, use the private key for that recipient instead"
    )


def _short(recipient: str) -> str:
    """An RSA key would fill several lines, and its beginning is the same as any other's."""
    if len(recipient) > MAX_SHOWN_RECIPIENT:
        return f"whose public key ends in {recipient[-20:]}"
    return f"whose public key is {recipient}"


def decrypt(host: Host, file: Path, key: Path, to: Path) -> None:
    """Decrypt a copy into the new file `to` (E2).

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
    text = _read_key(host, file, key)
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


def begin_new_file(host: Host, file: Path) -> None:
    store.refuse_existing(host, file)
    host.begin((True, "write", str(file), f"create {file}, readable only by its owner"))


def _format_of(host: Host, file: Path) -> Format | None:
    head = host.snapshots.head(file, max(map(len, FIRST_LINES)))
    return next((kind for line, kind in FIRST_LINES.items() if head.startswith(line)), None)


def _read_text(host: Host, key: Path) -> str:
    """A title in the file may be in any encoding, because the key itself consists of ASCII."""
    with host.console.asking():
        raw = text_input.read_file(key, max_bytes=MAX_KEY_BYTES)
    return text_input.decode_text(raw, "replace")


def _read_key(host: Host, file: Path, key: Path) -> str:
    """Read the key file that was given for the encrypted `file`."""
    try:
        text = _read_text(host, key)
    except text_input.UnreadableFile as error:
        raise _bad_key(host, file, key, error.problem) from error
    is_binary = "\0" in text or text.startswith(SEALED_MAGIC.decode())
    if is_binary and not (key_text.is_locked(text) or key_text.has_marker(text)):
        raise _bad_key(host, file, key, "is not a text file, so it is not a key file")
    return text


def _decrypt_sealed(host: Host, file: Path, key: Path, text: str, to: Path) -> None:
    candidates = key_text.sealing_keys(text)
    if not candidates:
        problem = f"is the wrong type of key. {file} needs a key in keel's own format"
        raise _bad_key(host, file, key, problem)
    for candidate in candidates:
        try:
            if host.snapshots.decrypt(file, to, wg_pair(candidate).private):
                return
        except BadSignature as error:
            raise _damaged(file) from error
        host.files.remove(to)
    raise _other_key(host, file, key)


def _decrypt_age(host: Host, file: Path, key: Path, text: str, to: Path) -> None:
    needs_terminal = Refused(
        "key-needs-terminal",
        f"{key} needs a passphrase or a plugin, and keel supports neither",
        "decrypt the copy with age: run"
        f" `(umask 077; age --decrypt -i {_quote(key)} -o snapshot.db {_quote(file)})`",
    )
    identity = _age_identity(host, file, key, text, needs_terminal)
    try:
        _run_age(host, ("--decrypt", "--identity=-"), file, to, stdin=identity)
    except ProcFailed as error:
        if f"write {to}" in (reason := _reason(error)):
            raise Refused(
                "age-failed",
                f"age could not write the snapshot: {reason.rpartition(': ')[2]}",
                f"check the free space with `df -h {_quote(to.parent)}`, then retry",
            ) from error
        raise _why_not_decrypted(host, error, file, key, needs_terminal) from None
    host.snapshots.sync(to)


def _age_identity(host: Host, file: Path, key: Path, text: str, needs_terminal: Refused) -> bytes:
    """Return the private key in the form that age reads."""
    if identity := key_text.ssh_identity(text) or key_text.age_identities(text):
        return identity.reveal()
    if key_text.is_locked(text):
        raise needs_terminal
    if key_text.has_marker(text):
        raise _bad_key(host, file, key, key_text.DAMAGED)
    raise _bad_key(
        host, file, key, f"is the wrong type of key. {file} needs a private age or SSH key"
    )


def _why_not_decrypted(
    host: Host, error: ProcFailed, file: Path, key: Path, needs_terminal: Refused
) -> KeelError:
    """age's own reason is not passed on, because it may quote a part of the key (E1)."""
    reason = _reason(error)
    if "passphrase" in reason or "public key" in reason:
        return needs_terminal
    if "no identity matched" in reason:
        return _other_key(host, file, key)
    if reason.startswith('reading "-"'):
        return _bad_key(host, file, key, key_text.DAMAGED)
    return _damaged(file)


def _run_age(host: Host, options: Sequence[str], file: Path, to: Path, stdin: bytes = b"") -> None:
    host.files.write(to, b"")  # age keeps the mode of an existing file (E2)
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


def _bad_key(host: Host, file: Path, key: Path, problem: str) -> BadValue:
    return BadValue(str(key), problem, remedy=f"use --key FILE with {which_key(host, file)}")


def _other_key(host: Host, file: Path, key: Path) -> BadSignature:
    return BadSignature(
        str(file),
        f"cannot be decrypted with the key in {key}",
        remedy=f"use --key FILE with {which_key(host, file)}",
    )


def _damaged(file: Path) -> BadSignature:
    return BadSignature(
        str(file), "is truncated or damaged", remedy="fetch the file again, or use another copy"
    )


def _quote(path: Path) -> str:
    return shlex.quote(str(path))
