"""Finds harmful changes that somebody made to etcd.service: settings, program, user or guard.

Most additions, such as a log level, are the operator's own affair. Those in HARM are not, and
neither is another value for most of keel's settings.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping

TYPE_CHECKING = False  # the start guard must not load keel.ports
if TYPE_CHECKING:
    from keel.ports import UnitRuns

HARM: Mapping[str, str] = {
    "ETCD_FORCE_NEW_CLUSTER": "makes a cluster of its own of this member, beside the others'",
    "ETCD_WAL_DIR": "has etcd look for its log where keel does not, and start over without it",
    "ETCD_CONFIG_FILE": "has etcd read that file, and nothing of keel's",
    "ETCD_UNSAFE_NO_FSYNC": "has etcd acknowledge what is not on the disk",
    "ETCD_LISTEN_CLIENT_HTTP_URLS": "lets revoked certificates in",
    "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION": "lets any member speak for another",
    "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME": "shuts keel out",
    "ETCD_PEER_CLIENT_CERT_FILE": "cuts this member off once that certificate ends",
    "ETCD_PROXY": "makes a proxy of this member, which keeps no data",
    # these two reach etcd only if somebody overrides keel's UnsetEnvironment=
    "HTTPS_PROXY": "sends what members say to each other through that proxy",
    "https_proxy": "sends what members say to each other through that proxy",
}
OFF = frozenset({"", "0", "false", "off"})
ARGUMENTS = "DAEMON_ARGS"  # the variable that Debian's unit passes as etcd's arguments
FREE = frozenset(
    {
        "ETCD_INITIAL_CLUSTER_STATE",  # the guard itself may write another one
        "ETCD_QUOTA_BACKEND_BYTES",  # in an etcd.env of the last release
        # a certificate that etcd reads elsewhere is harmless, and reported as `renewal-not-served`
        *(f"ETCD_{side}{what}_FILE" for side in ("", "PEER_") for what in ("CERT", "KEY")),
    }
)
"""keel's settings that may be given another value, though not unset."""
DEBIAN = frozenset({"ETCD_NAME", "ETCD_DATA_DIR=/var/lib/etcd/default"})
"""Debian's own Environment= entries, as NAME or NAME=VALUE; not worth a warning."""
ENV_FILE = "etcd.env"
PROGRAM = "/usr/bin/etcd"
GUARD = "/usr/libexec/keel/etcd-guard"
LOCAL_GUARD = "/usr/local/libexec/keel/etcd-guard"
"""The guard of an installation without the package."""
USER = "etcd"

_RUN = re.compile(r"path=(?P<path>\S+) ; argv\[\]=(?P<argv>.*?) ;")


def find_harmful_setting(environment: Mapping[str, str]) -> str | None:
    """The first harmful setting, with the harm that it does."""
    given = {**_variables(environment.get(ARGUMENTS, "").split()), **environment}
    for name, harm in HARM.items():
        if given.get(name, "") not in OFF:
            return f"{name}, which {harm}"
    return None


def find_override(environment: Mapping[str, str], etcd_env: bytes) -> str | None:
    """The first harmful setting, or the first of etcd.env that is missing or overridden. An
    environment without any of etcd.env's is not etcd's, and is not compared."""
    harm = find_harmful_setting(environment)
    own = _settings(etcd_env)
    if harm is not None or not own.keys() & environment.keys():
        return harm
    for name, value in own.items():
        given = environment.get(name, "")
        if not given:
            return f"no {name}, which keel sets"
        if given != value and name not in FREE:
            return f"another {name} than keel's"
    return None


def without_effect(runs: UnitRuns, etcd_env: bytes) -> tuple[str, ...]:
    """The unit's Environment= entries that etcd.env overrides, as systemd reads it later."""
    own = _settings(etcd_env)
    try:
        words = shlex.split(runs.environment)
    except ValueError:  # a value with a quote of its own
        words = runs.environment.split()
    return tuple(
        word
        for word in words
        for name, _, value in [word.partition("=")]
        if own.get(name, value) != value and not {name, word} & DEBIAN
    )


def find_unit_override(runs: UnitRuns) -> str | None:
    """How etcd.service's program, flags, user or guard differ from keel's, if they do."""
    if not runs.start:
        return None
    start = _RUN.search(runs.start)
    if start is None or start["path"] != PROGRAM:
        return f"another program, {start['path'] if start else runs.start}"
    harm = find_harmful_setting({ARGUMENTS: start["argv"]})
    if harm is not None:
        return harm
    if runs.user != USER:
        return f"the user {runs.user or 'root'}, whose files etcd itself cannot read later"
    guarded = any(
        guard in line and "ignore_errors=yes" not in line  # a `-` before the command
        for line in runs.before.splitlines()
        for guard in (GUARD, LOCAL_GUARD)
    )
    return None if guarded else "no guard of keel's before it"


def _settings(etcd_env: bytes) -> Mapping[str, str]:
    lines = etcd_env.decode(errors="replace").splitlines()
    pairs = (line.partition("=") for line in lines if not line.startswith("#"))
    return {name: value for name, equals, value in pairs if equals}


def _variables(words: Iterable[str]) -> Mapping[str, str]:
    """Flags as the variables that mean the same; a flag without a value is true."""
    flags = (word.lstrip("-").partition("=") for word in words if word.startswith("-"))
    return {"ETCD_" + name.upper().replace("-", "_"): value or "true" for name, _, value in flags}
