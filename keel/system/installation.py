"""Installs keel's units and launchers below /usr/local, if keel was installed with pip.

The files are those of the Debian packages, changed to start the running Python interpreter.
"""

import shlex
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import keel
from keel.errors import StateCorrupt
from keel.paths import Paths
from keel.ports import Console, Files, Processes, Units

SOURCES = Path(keel.__file__).parent / "units"
LOCAL = Path("usr/local")
UNITS = Path("lib/systemd/system")
LIBEXEC = Path("libexec/keel")
PREPARE_ETCD = LIBEXEC / "prepare-etcd"
PREPARE_SECONDS = 60.0  # the script queries etcd twice, for up to ten seconds each
FOR_ETCD = UNITS / "etcd.service.d/10-keel.conf"
NO_UNITS = (
    FOR_ETCD,
    PREPARE_ETCD,
    UNITS / "nftables.service.d/10-keel-tables.conf",
    Path("lib/systemd/network/10-keel.network"),
    Path("lib/tmpfiles.d/keel.conf"),
)
"""The destinations of the source files that are not units."""
MANUAL = b"\nDocumentation=man:keel-mesh"  # marks a unit as keel's
PROGRAMS = {
    "keel": "entry()",
    "channel": 'guarded("keel.entrypoints.channel")',
    "passes": 'guarded("keel.entrypoints.worker")',
    "etcd-guard": 'guarded("keel.entrypoints.etcdguard")',
    "etcd-proxy": 'guarded("keel.entrypoints.etcd_proxy")',
}
LOCAL_PATHS = {
    "/usr/bin/keel": f"/{LOCAL / LIBEXEC}/keel",
    "/usr/libexec/keel": f"/{LOCAL / LIBEXEC}",
    "/usr/share/keel/overlays/etcd": "/usr/bin/etcd",
}
"""Paths in the packaged units, and their replacements."""
HOMES = tuple(map(Path, ("/home", "/root", "/run/user")))  # ProtectHome=yes hides these paths


class LocalInstallation:
    def __init__(
        self, paths: Paths, *, files: Files, units: Units, proc: Processes, console: Console
    ) -> None:
        self._packaged = paths.packaged
        self._drop_ins = (
            paths.etcd_drop_in,
            paths.channel_drop_in.parent,
            paths.etcd_proxy_drop_in.parent,
        )
        self._settings = paths.spec.parent
        self._local = paths.root / LOCAL
        self._files = files
        self._units = units
        self._proc = proc
        self._console = console

    def complete(self, *, etcd: bool) -> None:
        """Install the files, and with `etcd` also the files for etcd. If the Debian package is
        installed, remove the local files instead."""
        if self._files.exists(self._packaged):
            self._reconcile({})
            return
        # The units' sandbox can write to this directory only if it exists when they start.
        if not self._files.exists(self._settings):
            self._files.make_dir(self._settings, mode=0o755)
        self._reconcile({place: text for place, text in _wanted() if etcd or place != FOR_ETCD})
        if etcd:
            done = self._proc.run([f"/{LOCAL / PREPARE_ETCD}"], timeout_seconds=PREPARE_SECONDS)
            for line in done.stderr.decode("utf-8", "replace").splitlines():
                self._console.say(line.removeprefix("keel: "))

    def would_stop_etcd(self) -> bool:
        if self._files.exists(self._packaged):
            return False
        argv = ["sh", str(SOURCES / PREPARE_ETCD.name), "--check"]
        done = self._proc.run(argv, timeout_seconds=PREPARE_SECONDS, check=False)
        return done.stdout == b"empty\n"

    def clear(self) -> None:
        """Remove the files that `complete` installed."""
        if not self._files.exists(self._packaged):  # otherwise purging the package removes them
            for drop_in in self._drop_ins:
                self._files.remove(drop_in)
        self._reconcile({})
        self._files.remove(self._local / LIBEXEC)

    def _reconcile(self, wanted: Mapping[Path, bytes]) -> None:
        """Install exactly these files, and reload systemd after a change."""
        obsolete = [place for place in self._installed() if place not in wanted]
        for place in obsolete:
            self._files.remove(self._local / place)
        new = [
            name for name, text in wanted.items() if self._files.read(self._local / name) != text
        ]
        for place in new:
            path = self._local / place
            if not self._files.exists(path.parent):
                self._files.make_dir(path.parent, mode=0o755)
            mode = 0o755 if place.is_relative_to(LIBEXEC) else 0o644
            self._files.write(path, wanted[place], mode=mode)
        if obsolete or new:
            self._units.reload_configuration()

    def _installed(self) -> Iterator[Path]:
        """The files that this or another version of keel installed."""
        units, programs = (self._files.names(self._local / place) for place in (UNITS, LIBEXEC))
        yield from (UNITS / name for name in units if self._is_own_unit(name))
        yield from (LIBEXEC / name for name in programs if LIBEXEC / name not in NO_UNITS)
        yield from (place for place in NO_UNITS if self._files.exists(self._local / place))

    def _is_own_unit(self, unit: str) -> bool:
        """Whether keel installed the unit. An operator's unit may also start with `keel-`."""
        if not unit.startswith("keel-"):
            return False
        try:
            return MANUAL in (self._files.read(self._local / UNITS / unit) or b"")
        except StateCorrupt:  # a directory of drop-ins, or a link
            return False


def _wanted() -> Iterator[tuple[Path, bytes]]:
    """Yield each file's path below /usr/local, and its content."""
    others = {place.name: place for place in NO_UNITS}
    needed = (Path(sys.prefix), Path(sys.base_prefix), Path(keel.__file__).parent.parent)
    for source in SOURCES.iterdir():
        text = local_unit(source.read_text(), needed)
        yield others.get(source.name, UNITS / source.name), text.encode()
    for name, call in PROGRAMS.items():
        yield LIBEXEC / name, program(sys.executable, call).encode()


def local_unit(text: str, needed: Iterable[Path]) -> str:
    """Replace the packaged paths in a unit with local paths. If ProtectHome would hide a `needed`
    path, bind that path into the sandbox."""
    for packaged, local in LOCAL_PATHS.items():
        text = text.replace(packaged, local)
    bound = sorted({f'"{path}"' for path in needed if any(map(path.is_relative_to, HOMES))})
    if not bound:
        return text
    return text.replace(
        "ProtectHome=yes", f"ProtectHome=tmpfs\nBindReadOnlyPaths={' '.join(bound)}"
    )


def program(python: str, call: str) -> str:
    """Return the launcher script for a unit."""
    code = f"from keel.__main__ import entry, guarded; {call}"
    return (
        "#!/bin/sh\n# Laid by keel, as `keel mesh create` and `join` do without its package.\n"
        f'exec {shlex.quote(python)} -P -c {shlex.quote(code)} "$@"\n'
    )
