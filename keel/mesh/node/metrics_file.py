"""Stores keel's metrics where the node exporter reads them.

keel's sandbox can write only to the directory of Debian's exporter. A directory that the spec names
is therefore written by a transient unit.

Invariants:
* The exporter never reads half a file.
* No link in the directory is followed, because the directory may belong to the exporter's user.
"""

from pathlib import Path

from keel.mesh.node import launcher
from keel.ports import Host
from keel.results.errors import ProcFailed, Refused
from keel.spec.model import Spec

WRITE_SECONDS = 30.0
_REPLACE = (
    'umask 022; mkdir -p "${1%/*}"; rm -f "$1.new";'
    ' dd of="$1.new" conv=excl status=none; mv -fT "$1.new" "$1"'
)


def is_wanted(host: Host, spec: Spec) -> bool:
    return bool(spec.monitor.metrics_directory) or host.files.exists(host.paths.textfile.parent)


def write(host: Host, spec: Spec, data: bytes) -> None:
    directory = spec.monitor.metrics_directory
    if directory is None:
        host.files.write(host.paths.textfile, data, mode=0o644)
        return
    argv = launcher.command_line(
        ("/bin/sh", "-ec", _REPLACE, "sh", str(_path(host, spec))),
        description="write the metrics",
        seconds=WRITE_SECONDS,
        options=("--pipe", "--property=LogLevelMax=err"),
    )
    try:
        host.proc.run(argv, stdin=data, timeout_seconds=WRITE_SECONDS)
    except ProcFailed as error:
        cause = error.stderr_tail.rpartition(": ")[2].strip() or error.summary()
        raise Refused(
            "metrics-directory",
            f"cannot write the metrics to {directory}: {cause}",
            "set monitor.metrics_directory in /etc/keel/spec.yaml to the directory that the node"
            " exporter's option --collector.textfile.directory names",
        ) from error


def remove(host: Host, spec: Spec) -> None:
    host.files.remove(_path(host, spec))


def _path(host: Host, spec: Spec) -> Path:
    directory, default = spec.monitor.metrics_directory, host.paths.textfile
    return default if directory is None else host.paths.root / directory.lstrip("/") / default.name
