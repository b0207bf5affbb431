"""Finds harmful changes that somebody made to etcd.service: settings, program, user or guard.

Most additions, such as a log level, are the operator's own affair. Those in HARM are not, and
neither is another value for most of keel's settings. HARM covers all settings of etcd 3.5 and 3.6;
tests/spec/harmless-etcd-settings.txt lists the others. etcd ignores a variable that it does not
know, and so does this module.
"""

from __future__ import annotations

import itertools
import re
import shlex
from collections.abc import Mapping

TYPE_CHECKING = False  # the start guard must not load keel.ports
if TYPE_CHECKING:
    from keel.ports import UnitRuns

_SKIPS_SAN = "lets any member speak for another"
_EXPIRES = "cuts this member off once that certificate expires"
_DISCOVERY = "conflicts with keel's list of members, so etcd would not start"
_PROXIED = "sends the traffic between members through that proxy"

HARM: Mapping[str, str] = {
    "ETCD_FORCE_NEW_CLUSTER": "makes a cluster of its own of this member, beside the others'",
    "ETCD_WAL_DIR": "has etcd look for its log where keel does not, and start over without it",
    "ETCD_CONFIG_FILE": "has etcd read that file, and nothing of keel's",
    "ETCD_UNSAFE_NO_FSYNC": "has etcd acknowledge what is not on the disk",
    "ETCD_LISTEN_CLIENT_HTTP_URLS": "lets revoked certificates in",
    "ETCD_ENABLE_V2": "serves the v2 API, whose data is in no snapshot and stops etcd 3.6",
    "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION": _SKIPS_SAN,
    "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION": _SKIPS_SAN,
    "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME": "shuts keel out",
    "ETCD_PEER_CLIENT_CERT_FILE": _EXPIRES,
    "ETCD_PEER_CLIENT_KEY_FILE": _EXPIRES,
    "ETCD_PROXY": "makes a proxy of this member, which keeps no data",
    "ETCD_PEER_CERT_ALLOWED_CN": "conflicts with keel's check of peers, so etcd would not start",
    "ETCD_CIPHER_SUITES": "conflicts with TLS 1.3, so etcd would not start",
    "ETCD_TLS_MAX_VERSION": "conflicts with TLS 1.3, so etcd would not start",
    "ETCD_DISCOVERY": _DISCOVERY,
    "ETCD_DISCOVERY_SRV": _DISCOVERY,
    "ETCD_DISCOVERY_ENDPOINTS": _DISCOVERY,
    "ETCD_DISCOVERY_TOKEN": _DISCOVERY,
    "ETCD_VERSION": "makes etcd exit at once",
    "HTTPS_PROXY": _PROXIED,
    "https_proxy": _PROXIED,
}
FALSE = ("0", "f", "F", "false", "False", "FALSE")  # as Go's strconv.ParseBool reads them
HARMLESS_VALUES: Mapping[str, tuple[str, ...]] = {
    "ETCD_FORCE_NEW_CLUSTER": FALSE,
    "ETCD_UNSAFE_NO_FSYNC": FALSE,
    "ETCD_ENABLE_V2": FALSE,
    "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION": FALSE,
    "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION": FALSE,
    "ETCD_VERSION": FALSE,
    "ETCD_PROXY": ("off",),
    "ETCD_TLS_MAX_VERSION": ("TLS1.3",),
}
"""The values with which a setting in HARM does nothing. etcd also ignores an empty value."""
GATES = "ETCD_FEATURE_GATES"
OWN_GATES = ("InitialCorruptCheck", "CompactHashCheck")
"""keel enables these by their older variables. etcd 3.6 does not start if both forms are set."""
UNSET = ("HTTPS_PROXY", "https_proxy")
"""These reach etcd only if somebody overrides keel's UnsetEnvironment=."""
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
    for name, value in (*_flags(environment).items(), *environment.items()):
        if name in HARM and value and value not in HARMLESS_VALUES.get(name, ()):
            return f"{name}, which {HARM[name]}"
        if name == GATES and (gate := next((gate for gate in OWN_GATES if gate in value), None)):
            return f"{gate} in {name}, which keel sets itself"
    return None


def find_override(environment: Mapping[str, str], etcd_env: bytes) -> str | None:
    """The first harmful setting, or the first of etcd.env that is missing or overridden. An
    environment without any of etcd.env's is not etcd's, and is not compared."""
    harm = find_harmful_setting(environment)
    own = _settings(etcd_env)
    if harm is not None or not own.keys() & environment.keys():
        return harm
    flags = _flags(environment)
    for name, value in own.items():
        given = environment.get(name, "")
        if name in flags:
            return f"a flag for {name}, which keel sets: etcd does not start with both"
        if not given:
            return f"no {name}, which keel sets"
        if given != value and name not in FREE:
            return f"another {name} than keel's"
    return None


def without_effect(runs: UnitRuns, etcd_env: bytes) -> tuple[str, ...]:
    """The unit's Environment= entries that etcd.env overrides, as systemd reads it later."""
    own = _settings(etcd_env)
    return tuple(
        word
        for word in _words(runs.environment)
        for name, _, value in [word.partition("=")]
        if own.get(name, value) != value and not {name, word} & DEBIAN
    )


def find_unit_override(runs: UnitRuns) -> str | None:
    """How etcd.service's program, settings, user or guard differ from keel's, if they do."""
    if not runs.start:
        return None
    start = _RUN.search(runs.start)
    if start is None or start["path"] != PROGRAM:
        return f"another program, {start['path'] if start else runs.start}"
    pairs = (word.partition("=") for word in _words(runs.environment))
    variables = {name: value for name, _, value in pairs if name not in UNSET}
    harm = find_harmful_setting({ARGUMENTS: start["argv"]}) or find_harmful_setting(variables)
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


def _flags(environment: Mapping[str, str]) -> Mapping[str, str]:
    """etcd's arguments as the variables that mean the same. A flag without a value is true."""
    words, variables = _words(environment.get(ARGUMENTS, "")), {}
    for word, following in itertools.pairwise((*words, "-")):
        if word.startswith("-"):
            flag, equals, value = word.lstrip("-").partition("=")
            name = "ETCD_" + flag.upper().replace("-", "_")
            if not equals:  # a boolean flag never takes the next word as its value
                is_alone = following.startswith("-") or HARMLESS_VALUES.get(name) == FALSE
                value = "true" if is_alone else following
            variables[name] = value
    return variables


def _words(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:  # a value with a quote of its own
        return text.split()
