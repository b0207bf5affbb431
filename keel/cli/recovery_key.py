"""`keel mesh recovery-key`."""

import re
from pathlib import Path

from keel.cli import next_steps
from keel.cli.command_types import Report, absolute, argument, changes, either, flag, report
from keel.formats import codec
from keel.mesh.membership.members import Member, join_names
from keel.mesh.node import spec_file, store
from keel.mesh.recovery import key as recovery_keys, rollout
from keel.ports import Host
from keel.results.errors import UsageError
from keel.spec.recipient import Format, format_for, parse_recipient

_KEY_TEXT = re.compile(r"/age1\w{58}$|/AGE-SECRET-KEY-|/ssh-\w+ AAAA")


@changes(
    "keel mesh recovery-key /root/recovery.key",
    argument("file", "FILE", "write the new private key to FILE", nargs="?", type=absolute),
    either(
        argument("--recipient", "KEY", "instead of creating a key, use this public age or SSH key"),
        argument("--check", "FILE", "test that FILE can recover this mesh", type=absolute),
    ),
    flag("--replace", "replace the current recovery key, for example because it is lost"),
    argument("--key", "FILE", "with --replace: the current key, if you have it", type=absolute),
    read_only=lambda options: options["check"] is not None,
)
def recovery_key(
    host: Host,
    *,
    file: Path | None,
    recipient: str | None,
    check: Path | None,
    replace: bool,
    key: Path | None,
) -> Report:
    """Create the recovery key, with which `keel mesh replace` can replace any dead member.

    `keel mesh create` makes the key of a new mesh. If an earlier release has created the mesh
    without a key, run this command once, on the member that created the mesh. Then move FILE to a
    safe place outside the mesh, such as a password manager. The key never becomes outdated.

    Once the mesh has a recovery key, every member keeps a current copy of the keys that sign etcd's
    certificates, encrypted to the recovery key. Copies of snapshots are also encrypted to that key,
    unless the spec has a backup.recipient. Any member can then be removed with
    `keel mesh remove --key`.

    To replace the key, use --replace and give the current key with --key. If the key is lost, run
    --replace on the member that created the mesh. If that member was removed, the command names the
    member that has taken its place.

    Anyone who has the recovery key and root access to one member controls the whole mesh.
    """
    if sum(value is not None for value in (file, recipient, check)) != 1:
        raise UsageError("give exactly one of FILE, --recipient KEY and --check FILE")
    if check is not None and (replace or key):
        raise UsageError("--check cannot be combined with --replace or --key")
    if key is not None and not replace:
        raise UsageError("--key can only be used with --replace")
    if check is not None:
        return _check(host, check)
    public = read_key_options(file, recipient, "--recipient")
    created = recovery_keys.create(host, file, public, replace=replace, old_key=key)
    lacking = rollout.distribute(host)
    return _created(host, file, key, created=created, replace=replace, lacking=lacking)


def read_key_options(file: Path | None, text: str | None, option: str) -> str | None:
    """Return the public key in `text`, which was given with `option`.

    A key in the place of `file` is refused. keel would make a new key, and name its file after the
    operator's key.
    """
    if file is not None and _KEY_TEXT.search(str(file)):
        raise UsageError(f"FILE must name a new file. Give your own public key with {option}")
    if text is None:
        return None
    try:
        recipient = parse_recipient(text)
    except ValueError as error:
        raise UsageError(f"{option}: {error}") from None
    if format_for(recipient) is not Format.AGE:
        raise UsageError(f"{option}: a recovery key must be an age key (age1...) or an SSH key")
    return recipient


def created_text(file: Path | None) -> str:
    if file is None:
        return "Made your key the recovery key of the mesh."
    return f"Created the recovery key of the mesh in {file}."


def next_step(file: Path | None) -> str:
    if file is None:
        return "hint: test your private key with `keel mesh recovery-key --check FILE`"
    return f"hint: copy {file} to a safe place outside the mesh, then delete it here"


def _created(
    host: Host,
    file: Path | None,
    old_key: Path | None,
    *,
    created: bool,
    replace: bool,
    lacking: list[Member],
) -> Report:
    recipient = recovery_keys.require(store.require(host)).recipient
    unchanged = "Nothing to do: this key is already the recovery key of the mesh."
    text = created_text(file) if created else unchanged
    names = sorted(member.display for member in lacking)
    notes = []
    if names:
        notes.append(f"the recovery files have not reached {join_names(names)} yet. keel retries")
    notes.append(next_step(file))
    if old_key != file:
        notes += next_steps.as_notes(next_steps.delete_key(old_key))
    if file is not None and replace and not created:
        notes.append("hint: to replace this key with a new one, name a file that does not exist")
    return report(
        "keel.recovery-key/1",
        text,
        recipient=recipient,
        path=str(file) if file else None,
        created=created,
        not_reached=names,
        notes=notes,
    )


def _check(host: Host, file: Path) -> Report:
    copy = rollout.check(host, file)
    lines = [f"{file} is the recovery key of this mesh."]
    if copy is not None:
        lines.append(f"The key opens the signer's keys as of {codec.time_text(copy.time)}.")
    names = sorted(member.display for member in rollout.unprepared(host))
    notes = []
    if names:
        notes += [
            f"warning: could not find the files that the key opens on {join_names(names)}. A"
            " recovery needs those files on a member that survives",
            f"hint: run `keel mesh sync` and `keel mesh etcd tend` on {join_names(names)}",
        ]
    recipient = spec_file.load(host).backup.recipient
    if recipient not in (None, recovery_keys.require(store.require(host)).recipient):
        notes.append(
            "this node encrypts its copies of snapshots to backup.recipient, not to this key"
        )
    notes += next_steps.as_notes(next_steps.delete_key(file))
    return report(
        "keel.recovery-check/1",
        "\n".join(lines),
        signer_copy=copy and copy.time,
        not_reached=names,
        notes=notes,
    )
