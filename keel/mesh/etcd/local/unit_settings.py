"""Finds out what the operator's changes to etcd.service mean for the next start of etcd.

`runs` has the unit's commands, user and environment, as `systemctl show` prints them.
"""

from os.path import realpath

from keel.ports import Host, UnitRuns
from keel.spec import etcd_overrides, unit_environment
from keel.spec.unit_environment import Environment
from keel.values.record_types import replace

KEELS_FILE = f"/etc/etcd/keel/{etcd_overrides.ENV_FILE}"


def environment_of(host: Host, runs: UnitRuns) -> Environment:
    return unit_environment.of_unit(host.files, host.paths.root, runs)


def harmful_change(host: Host, runs: UnitRuns) -> str | None:
    """Describe the change for which the start guard would refuse the next start."""
    return etcd_overrides.find_change(runs, environment_of(host, runs).variables, _etcd_env(host))


def limits_slow_requests(host: Host, runs: UnitRuns) -> bool:
    """Whether the operator has set the time after which etcd logs a request as slow.

    Only a setting that would conflict with keel's own counts. keel's drop-in then omits its own.
    """
    variables = environment_of(host, runs).variables
    return etcd_overrides.limits_slow_requests(runs, variables, _etcd_env(host))


def has_quota(host: Host, runs: UnitRuns) -> bool:
    """Whether the unit sets a quota outside etcd.env."""
    others = [one for one in runs.environment_files if one[0] != KEELS_FILE]
    runs = replace(runs, environment_files=tuple(others))
    return etcd_overrides.QUOTA in environment_of(host, runs).variables


def without_effect(host: Host, runs: UnitRuns) -> tuple[str, ...]:
    """Return the operator's settings that etcd.env overrides."""
    return etcd_overrides.without_effect(runs, _etcd_env(host))


def ignored_defaults(host: Host, runs: UnitRuns) -> tuple[str, ...]:
    """Return the variables in /etc/default/etcd, if keel's etcd runs without that file."""
    if not _etcd_env(host):
        return ()
    variables = unit_environment.variables_of(host.files, host.paths.etcd_defaults)
    loaded = {realpath(path) for path in environment_of(host, runs).loaded}
    return () if realpath(host.paths.etcd_defaults) in loaded else tuple(variables)


def _etcd_env(host: Host) -> bytes:
    """Return the content of the etcd.env that keel has installed, or b"" if there is none."""
    env = host.overlay.laid(etcd_overrides.ENV_FILE)
    return env.reveal() if env else b""
