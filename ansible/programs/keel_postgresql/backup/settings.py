"""Turns the inventory's variables into pgBackRest's configuration.

Invariants:
* A new configuration is tried before it replaces the old one.
* A repository belongs to one database. Nothing runs `stanza-upgrade` or `stanza-delete`, so
  pgBackRest itself also refuses the log and the backups of any other database.
* No message quotes a secret or the repository's URL, which may contain one by mistake.
"""

from __future__ import annotations

import os
import re
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from keel_postgresql import durable
from keel_postgresql.host import Failure, Host

from . import commands, losses, paths, pgbackrest
from .checks import CHECKS
from .paths import CONFIG_NAME

Variables = Mapping[str, Any]
"""The inventory's variables, without the prefix `postgresql_backup_`."""

FORMS = (
    "postgresql_backup_repository must be sftp://USER@HOST[:PORT]/PATH, "
    "s3://HOST[:PORT]/BUCKET/PATH, the absolute path of a mounted directory, or none."
)
S3_FORM = (
    "In postgresql_backup_repository, the server's name stands before the bucket. "
    "For AWS, write s3://s3.REGION.amazonaws.com/BUCKET/PATH."
)
LOCATION = re.compile("^repo1-(?:path|sftp-host|s3-endpoint|s3-bucket)=.*", re.MULTILINE)
COMMON = {
    "repo1-cipher-type": "aes-256-cbc",
    "repo1-retention-full-type": "time",
    # Each file costs several round trips, so small files are bundled, and the log is sent in
    # parallel.
    "repo1-bundle": "y",
    "archive-async": "y",
    "process-max": "4",
    "compress-type": "zst",
    "compress-level": "1",
    "start-fast": "y",
    "io-timeout": "30",
    # The main process of a backup leaves its connections idle.
    "tcp-keep-alive-idle": "15",
    "tcp-keep-alive-interval": "5",
    "tcp-keep-alive-count": "9",
    "archive-timeout": "30",
    "log-level-file": "off",
}


def text(variables: Variables, name: str) -> str:
    value = variables.get(name, "")
    if not isinstance(value, str):
        raise Failure(f"postgresql_backup_{name} is not a text. Hint: put its value in quotes.")
    if not value.strip():
        raise Failure(f"postgresql_backup_{name} is missing. Hint: add it to the inventory.")
    return value


def line(variables: Variables, name: str) -> str:
    """Return a value for pgBackRest's file, which has no quotes and no escapes."""
    # `ansible-vault encrypt_string` keeps the newline that ends its input.
    value = text(variables, name).removesuffix("\n")
    if value != value.strip() or not value.isprintable():
        raise Failure(f"postgresql_backup_{name} must be one line, without a space at either end.")
    return value


def number(variables: Variables, name: str, least: int) -> str:
    value = str(variables[name])
    if not re.fullmatch("[0-9]{1,7}", value) or int(value) < least:
        raise Failure(f"postgresql_backup_{name} must be a whole number of at least {least}.")
    return value


def known_hosts(variables: Variables, server: str, port: int) -> str:
    """Name the server as libssh2 looks it up, whatever name `ssh-keyscan` was given."""
    keys = re.findall(r"((?:ssh|ecdsa)-\S+ AAAA\S+)", text(variables, "host_keys"))
    if not keys:
        raise Failure("postgresql_backup_host_keys has no key. Hint: use ssh-keyscan's output.")
    name = server if port == 22 else f"[{server}]:{port}"
    return "".join(f"{name} {key}\n" for key in keys)


def storage(variables: Variables, directory: Path) -> tuple[dict[str, str], dict[str, str]]:
    """Return the options for the kind of repository, and the files that those options name."""
    if isinstance(variables["repository"], bool):  # YAML reads `no` and `off` in this way.
        raise Failure(f"{FORMS} Hint: to have no backups, write the word none.")
    location = line(variables, "repository").rstrip("/")
    if location.startswith("/"):
        return {"repo1-path": location}, {}
    try:
        url = urlsplit(location)
        port = url.port
    except ValueError:
        raise Failure(FORMS) from None
    if url.scheme == "s3" and not url.path:
        raise Failure(S3_FORM)
    if not url.hostname or not url.path or url.password or url.query or url.fragment:
        raise Failure(FORMS)
    if url.scheme == "sftp" and url.username:
        return {
            "repo1-type": "sftp",
            "repo1-path": url.path,
            "repo1-sftp-host": url.hostname,
            "repo1-sftp-host-port": str(port or 22),
            "repo1-sftp-host-user": url.username,
            "repo1-sftp-private-key-file": f"{directory}/ssh_key",
            "repo1-sftp-known-host": f"{directory}/known_hosts",
            "repo1-sftp-host-key-check-type": "strict",
            "repo1-sftp-host-key-hash-type": "sha256",
        }, {
            "ssh_key": text(variables, "ssh_key").strip() + "\n",
            "known_hosts": known_hosts(variables, url.hostname, port or 22),
        }
    if url.scheme == "s3" and not url.username:
        bucket, _, path = url.path[1:].partition("/")
        return {
            "repo1-type": "s3",
            "repo1-path": f"/{path}",
            "repo1-s3-endpoint": url.netloc,
            "repo1-s3-bucket": bucket,
            "repo1-s3-uri-style": "path",
            "repo1-s3-region": line(variables, "s3_region"),
            "repo1-s3-key": line(variables, "s3_key"),
            "repo1-s3-key-secret": line(variables, "s3_secret"),
        }, {}
    raise Failure(FORMS)


def render(host: Host, variables: Variables, directory: Path) -> dict[Path, str]:
    """Return the files of the configuration. Raises Failure."""
    options, files = storage(variables, directory)
    options |= COMMON
    options["lock-path"] = f"{paths.state(host)}/lock"
    options["spool-path"] = f"{paths.state(host)}/spool"
    options["repo1-cipher-pass"] = line(variables, "passphrase")
    options["repo1-retention-full"] = number(variables, "keep_days", 1)
    # These two values go into Patroni's configuration.
    number(variables, "queue_mb", 16)
    number(variables, "archive_seconds", 1)
    extra = variables["options"]
    if not isinstance(extra, dict) or not all(f"{k}{v}".isprintable() for k, v in extra.items()):
        raise Failure("postgresql_backup_options must map pgBackRest's options to single lines.")
    if extra.keys() & {"archive-push-queue-max", "archive-queue-max"}:
        raise Failure(
            "postgresql_backup_options limits the queue, so pgBackRest would drop log, and no "
            "check would report that gap. Hint: set postgresql_backup_queue_mb instead."
        )
    lines = [f"{name}={spelled(value)}" for name, value in (options | extra).items()]
    for name in ("test_days", "verify_days"):
        files[name] = number(variables, name, 0)
    stanza = ["[keel]", f"pg1-path={host.layout.data}"]
    files[CONFIG_NAME] = "\n".join(["[global]", *lines, "", *stanza, ""])
    return {directory / name: content for name, content in files.items()}


def spelled(value: object) -> str:
    return ("y" if value else "n") if isinstance(value, bool) else str(value)


def local_path(config: str) -> str:
    """Return the repository's directory in pgBackRest's file, or an empty text for a server."""
    options = pgbackrest.options_of(config)
    is_local = options.get("repo1-type", "posix") in ("posix", "cifs")
    return options["repo1-path"] if is_local else ""


def require_mounted(host: Host, location: str) -> None:
    if not location.startswith("/"):
        return
    try:
        commands.run(host, "test", "-d", location, "-a", "-w", location)
        mounts = commands.run(
            host, "findmnt", "--noheadings", "--output=TARGET", "--target", location
        )
    except Failure:
        raise Failure(
            f"{location} is not a directory that the user postgres can write. "
            f"Hint: mount the storage, and run `install -d -o postgres {location}`."
        ) from None
    if host.layout.data.is_relative_to(mounts.splitlines()[0]):
        raise Failure(
            f"{location} is on this host's own disk. Hint: mount the storage on every host."
        )


def require_known_options(host: Host, config: Path) -> None:
    """pgBackRest only warns of an option that it does not know."""
    for warning in pgbackrest.warnings(pgbackrest.run(host, "info", config=config)):
        if "configuration file" in warning:
            raise Failure(f"postgresql_backup_options has a mistake: pgBackRest's {warning}.")


def require_s3_server(host: Host, config: Path) -> None:
    """The name may be that of a bucket, which pgBackRest would try to resolve for minutes."""
    options = pgbackrest.options_of(config.read_text())
    if server := options.get("repo1-storage-host") or options.get("repo1-s3-endpoint"):
        try:
            name = urlsplit(f"//{server.removeprefix('https://')}").hostname or ""
            commands.run(host, "getent", "--no-addrconfig", "ahosts", "--", name)
        except (Failure, ValueError):
            raise Failure(f"The name of the S3 server has no address. {S3_FORM}") from None


def read_repository(host: Host, variables: Variables, config: Path) -> pgbackrest.Catalog:
    try:
        require_s3_server(host, config)
        if variables["options"]:
            require_known_options(host, config)
        return pgbackrest.catalog(host, config)
    except Failure as failure:
        raise Failure(
            f"{failure} Hint: correct the inventory, or repair the repository. To go on "
            "without backups, set postgresql_backup_repository to none."
        ) from None


def try_out(host: Host, variables: Variables) -> None:
    """Refuse a repository that cannot be read, or that belongs to another database."""
    require_mounted(host, line(variables, "repository"))
    with tempfile.TemporaryDirectory(dir=paths.scratch(host)) as scratch:
        Path(scratch).chmod(0o755)
        for path, content in render(host, variables, Path(scratch)).items():
            write(host, path, content)
        found = read_repository(host, variables, Path(scratch, CONFIG_NAME))
    owner = found.database
    if owner is None:
        return
    if found.version != host.layout.version:
        raise Failure(
            f"The repository has backups of PostgreSQL {found.version}, and this host has "
            f"{host.layout.version}. Hint: for a new database, put another path into "
            "postgresql_backup_repository. To restore those backups, use hosts that can install "
            f"postgresql-{found.version}, and set postgresql_major_version to {found.version}."
        )
    if variables["is_new_database"]:
        raise Failure(
            "The repository has the backups of a database, and no host has that database. Hint: to "
            "get it back, run the playbook keel.cluster.postgresql_restore with "
            "`-e postgresql_restore_into=cluster`. For a new, empty database, put another path "
            "into postgresql_backup_repository."
        )
    # This file starts with the system identifier.
    control = host.layout.data / "global/pg_control"
    if control.exists() and int.from_bytes(control.read_bytes()[:8], sys.byteorder) != owner:
        raise Failure(
            "The repository has the backups of another database. "
            "Hint: put another path into postgresql_backup_repository."
        )


def write(host: Host, path: Path, content: str) -> None:
    path.parent.mkdir(exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=path.parent, prefix=".", delete=False) as draft:
        draft.write(content)
    if path.parent == paths.checks(host):
        os.chmod(draft.name, 0o700)
    else:
        host.give_to_postgres(Path(draft.name), only_group=True)
        os.chmod(draft.name, 0o640)
    durable.replace(Path(draft.name), path)


def configure(host: Host, variables: Variables, *, dry_run: bool) -> bool:
    """Write the configuration and the checks, and return whether they differed. Raises Failure."""
    checks = {
        paths.checks(host) / f"postgresql-{name}": (
            f"#!/bin/sh\nexec {paths.program(host)} check {name}\n"
        )
        for name in CHECKS
    }
    wanted = (
        {}
        if variables["repository"] == "none"
        else render(host, variables, paths.etc(host)) | checks
    )
    present = {
        path: path.read_text() for path in [*paths.etc(host).glob("*"), *checks] if path.exists()
    }
    # An unchanged repository is not asked, so that its outage does not block other changes.
    if wanted and (wanted != present or variables["is_new_database"]):
        try_out(host, variables)
    if dry_run or wanted == present:
        return wanted != present
    paths.state(host).mkdir(mode=0o700, exist_ok=True)
    host.give_to_postgres(paths.state(host))
    for path, content in wanted.items():
        write(host, path, content)
    for path in present.keys() - wanted.keys():
        path.unlink()
    # These records may describe another repository.
    for name in ("repository.json", "test.json"):
        (paths.state(host) / name).unlink(missing_ok=True)
    # These results stay as long as the repository does, because a verification takes hours.
    config = paths.config(host)
    if LOCATION.findall(wanted.get(config, "")) != LOCATION.findall(present.get(config, "")):
        for name in ("verify.json", losses.RECORD):
            (paths.state(host) / name).unlink(missing_ok=True)
    return True
