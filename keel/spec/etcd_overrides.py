"""Finds harmful local changes to etcd.service: to its settings, program, user or start guard.

The operator may add most settings, such as a limit for requests. The `find_` functions describe a
change as a noun phrase that continues "etcd.service would start etcd with ...".

Invariants:
* (O1) A setting in HARM is reported, as a variable or as a flag, unless its value has no effect.
* (O2) `find_override` reports a variable that is also given as a flag, and a setting of etcd.env
  that is missing. It reports a changed value, too, unless the setting is in FREE.
* (O3) `find_unit_override` reports a unit that runs another program, runs as another user, or would
  start etcd although the start guard has refused.
* Every setting of etcd 3.5 and 3.6 is classified. tests/spec/harmless-etcd-settings.txt lists the
  harmless settings. etcd ignores an unknown variable, and so does this module.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from keel.spec import unit_syntax

if TYPE_CHECKING:
    from keel.ports import UnitRuns

_SKIPS_SAN = "lets any member impersonate another member"
_EXPIRES = "disconnects the member when that certificate expires"
_DISCOVERY = "conflicts with keel's list of members, so etcd would not start"
_PROXIED = "sends the traffic between members through that proxy"

HARM: Mapping[str, str] = {
    "ETCD_FORCE_NEW_CLUSTER": "splits the member off into a separate cluster",
    "ETCD_WAL_DIR": "moves etcd's log out of keel's checks, so etcd could start without its log",
    "ETCD_CONFIG_FILE": "makes etcd ignore all of keel's settings",
    "ETCD_UNSAFE_NO_FSYNC": "makes etcd acknowledge writes before they are on disk",
    "ETCD_LISTEN_CLIENT_HTTP_URLS": "makes etcd accept revoked certificates",
    "ETCD_ENABLE_V2": "enables the v2 API, whose data is not backed up and blocks etcd 3.6",
    "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION": _SKIPS_SAN,
    "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION": _SKIPS_SAN,
    "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME": "makes etcd reject keel's client certificate",
    "ETCD_PEER_CLIENT_CERT_FILE": _EXPIRES,
    "ETCD_PEER_CLIENT_KEY_FILE": _EXPIRES,
    "ETCD_PROXY": "turns the member into a proxy that stores no data",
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
"""The values with which a setting in HARM has no effect. etcd also ignores an empty value."""
QUOTA = "ETCD_QUOTA_BACKEND_BYTES"
SLOW_REQUEST = "ETCD_WARNING_APPLY_DURATION"
OLD_SLOW_REQUEST = "ETCD_EXPERIMENTAL_WARNING_APPLY_DURATION"
"""The time after which etcd logs a request. 3.5 knows only the old name, and 3.7 only the new name.
3.6 does not start with both."""
GATES = "ETCD_FEATURE_GATES"
OWN_GATES = ("InitialCorruptCheck", "CompactHashCheck")
"""The checks for corruption. Up to etcd 3.6, keel enables them by their older variables, and 3.6
does not start with both forms."""
OWN_GATES_VALUE = ",".join(f"{gate}=true" for gate in OWN_GATES)
"""The value of GATES in etcd.env from etcd 3.7 on."""
ARGUMENTS = "DAEMON_ARGS"  # the variable that Debian's unit passes as etcd's arguments
FREE = frozenset(
    {
        "ETCD_INITIAL_CLUSTER_STATE",  # the start guard may write another value
        QUOTA,  # no quota keeps etcd down; `keel diff` shows the change
        SLOW_REQUEST,
        # Another path for a certificate is harmless, and is reported as `renewal-not-served`.
        *(f"ETCD_{side}{what}_FILE" for side in ("", "PEER_") for what in ("CERT", "KEY")),
    }
)
"""The settings of keel that the operator may change, but must not unset."""
DEBIAN = frozenset({"ETCD_NAME", "ETCD_DATA_DIR=/var/lib/etcd/default"})
"""The Environment= entries of Debian's unit, as NAME or NAME=VALUE. They cause no warning."""
ENV_FILE = "etcd.env"
PROGRAM = "/usr/bin/etcd"
GUARD = "/usr/libexec/keel/etcd-guard"
LOCAL_GUARD = "/usr/local/libexec/keel/etcd-guard"
"""The start guard of an installation with pip."""
USER = "etcd"

_RUN = re.compile(r"path=(?P<path>\S+) ; argv\[\]=(?P<argv>.*?) ;")
_BYTES = re.compile(r"[-+]?[\d_]*|0[xX][\da-fA-F_]+")
_DEBIANS_ARGUMENTS = (f"${ARGUMENTS}",)


def find_change(runs: UnitRuns, environment: Mapping[str, str], etcd_env: bytes) -> str | None:
    """Describe the first harmful change to the unit, which has this environment (O1, O2, O3)."""
    return find_unit_override(runs) or find_override(environment, etcd_env, _arguments(runs))


def find_harmful_setting(settings: Mapping[str, str]) -> str | None:
    """Describe the first harmful setting and its effect (O1)."""
    for name, value in settings.items():
        if name in HARM and value and value not in HARMLESS_VALUES.get(name, ()):
            return f"{name}, which {HARM[name]}"
        if name == QUOTA and not _BYTES.fullmatch(value):
            return f"{name}, whose value must be a number of bytes without a unit"
        if name == GATES and (gate := next((gate for gate in OWN_GATES if gate in value), None)):
            return f"{gate} in {name}, which keel sets itself"
    return None


def find_override(
    environment: Mapping[str, str], etcd_env: bytes, arguments: Sequence[str] = _DEBIANS_ARGUMENTS
) -> str | None:
    """Describe the first harmful, missing or overridden setting (O1, O2).

    An environment that has no setting of etcd.env does not belong to etcd, and is not compared.
    """
    own = unit_syntax.variables_in(etcd_env)
    flags = _flags(arguments, environment)
    has_own_gates = environment.get(GATES) == own.get(GATES)
    variables = {**environment, GATES: ""} if has_own_gates else environment
    harm = find_harmful_setting(flags) or find_harmful_setting(variables)
    if harm is not None or not own.keys() & environment.keys():
        return harm
    if twice := next((name for name in flags if name in environment), None):
        return f"a flag for {twice}, which conflicts with the variable of that name"
    for name, value in own.items():
        given = environment.get(name, "")
        if not given and name != QUOTA:
            return f"no value for {name}, which keel needs"
        if given != value and name not in FREE:
            return f"a value for {name} that differs from keel's value"
    return None


def without_effect(runs: UnitRuns, etcd_env: bytes) -> tuple[str, ...]:
    """Return the Environment= entries that etcd.env overrides, because systemd reads it last.

    A quota is left out, because its removal may lower the cluster's quota.
    """
    own = unit_syntax.variables_in(etcd_env)
    overridden = []
    for entry in unit_syntax.entries_shown(runs.environment):
        name, _, value = entry.partition("=")
        is_debians = name in DEBIAN or entry in DEBIAN
        if name in own and name != QUOTA and own[name] != value and not is_debians:
            overridden.append(entry)
    return tuple(overridden)


def limits_slow_requests(runs: UnitRuns, environment: Mapping[str, str], etcd_env: bytes) -> bool:
    """Whether the operator has set SLOW_REQUEST in a form that conflicts with keel's variable."""
    flags = _flags(_arguments(runs), environment)
    added = environment.keys() - unit_syntax.variables_in(etcd_env).keys()
    return SLOW_REQUEST in added or SLOW_REQUEST in flags or OLD_SLOW_REQUEST in flags


def find_unit_override(runs: UnitRuns) -> str | None:
    """Describe the first harmful change to the unit's program, user or guard (O3)."""
    if not runs.start:
        return None
    start = _RUN.search(runs.start)
    if start is None or start["path"] != PROGRAM:
        return f"the program {start['path'] if start else runs.start} instead of {PROGRAM}"
    if runs.user != USER:
        return f"the user {runs.user or 'root'}, whose files the user {USER} cannot read later"
    guarded = any(
        guard in line and "ignore_errors=yes" not in line  # a `-` before the command
        for line in runs.before.splitlines()
        for guard in (GUARD, LOCAL_GUARD)
    )
    return None if guarded else "keel's start guard (ExecStartPre=) removed or ignored"


def _arguments(runs: UnitRuns) -> Sequence[str]:
    """`systemctl show` prints the arguments without their quotes."""
    start = _RUN.search(runs.start)
    return start["argv"].split() if start else _DEBIANS_ARGUMENTS


def _flags(arguments: Sequence[str], environment: Mapping[str, str]) -> Mapping[str, str]:
    """Convert etcd's flags to the equivalent variables. A flag without a value is true."""
    words = unit_syntax.expand(arguments, environment)
    variables = {}
    for word, following in itertools.pairwise((*words, "-")):
        if word.startswith("-"):
            flag, equals, value = word.lstrip("-").partition("=")
            name = "ETCD_" + flag.upper().replace("-", "_")
            if not equals:  # a boolean flag never takes the next word as its value
                is_alone = following.startswith("-") or HARMLESS_VALUES.get(name) == FALSE
                value = "true" if is_alone else following
            variables[name] = value
    return variables
