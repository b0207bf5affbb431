"""Runs a shell script as root in an overlay of image layers.

The script runs in a new session, and in new mount and PID namespaces. No mount and no process
remains after the script exits, or after the script or its caller is killed.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO

SHOWN_LOG = 8000  # A failure prints this many characters from the end of the log.

# $1 lower directories, $2 scratch directory, $3 upper directory or nothing, $4 script; then pairs
# of (directory on this machine, mount point). The overlay's features are set explicitly, because
# the defaults differ between kernels, and an upper directory is later used as a lower directory.
ENTER = r"""
set -eu
lower=$1 scratch=$2 upper=$3 script=$4
shift 4
if [ -z "$upper" ]; then
    mount -t tmpfs tmpfs "$scratch"
    upper=$scratch/upper
    mkdir "$upper"
fi
mkdir -p "$scratch/work" "$scratch/merged"
root=$scratch/merged
mount -t overlay overlay "$root" \
    -o "lowerdir=$lower,upperdir=$upper,workdir=$scratch/work" \
    -o index=off,metacopy=off,redirect_dir=off
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount -t tmpfs tmpfs "$root/run"
mount -t tmpfs tmpfs "$root/tmp"
if [ -e "$root/etc/resolv.conf" ]; then
    mount --bind "$(realpath /etc/resolv.conf)" "$root/etc/resolv.conf"
fi
while [ $# -ge 2 ]; do
    mkdir -p "$root$2"
    mount --bind "$1" "$root$2"
    shift 2
done
ip link set lo up
exec chroot "$root" /usr/bin/env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 \
    DEBIAN_FRONTEND=noninteractive sh -euc "$script"
"""


class SandboxFailed(Exception):
    """The script failed. Its output has been written to stderr."""

    def __init__(self, what: str, returncode: int) -> None:
        super().__init__(f"{what} failed with exit status {returncode}")
        self.returncode = returncode


def run_in_layers(
    layers: Sequence[Path],
    script: str,
    *,
    what: str,
    upper: Path | None = None,
    binds: Mapping[Path, str] | None = None,
    network: bool = False,
    log: Path | None = None,
) -> None:
    """Run `script` in the layers (topmost first). Raises SandboxFailed.

    The script has no network unless `network` is set. Changes go to `upper`, which must be on a
    real file system. Without `upper` they are discarded. Output goes to `log`, or to stderr.
    """
    pairs = [text for here, inside in (binds or {}).items() for text in (str(here), inside)]
    parent = upper.parent if upper else None
    with tempfile.TemporaryDirectory(prefix="sandbox.", dir=parent) as scratch, _output(log) as out:
        argv = ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--propagation", "private"]
        argv += ["--pid", "--fork", "--kill-child"]
        argv += [] if network else ["--net"]
        argv += ["setsid", "sh", "-c", ENTER, "sandbox", ":".join(map(str, layers)), scratch]
        argv += [str(upper or ""), script, *pairs]
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=out, check=False)
    if done.returncode != 0:
        if log:
            sys.stderr.write(log.read_text(errors="replace")[-SHOWN_LOG:])
        raise SandboxFailed(what, done.returncode)


@contextlib.contextmanager
def _output(log: Path | None) -> Iterator[IO[bytes] | int]:
    if log is None:
        yield 2
    else:
        with log.open("ab") as stream:
            yield stream
