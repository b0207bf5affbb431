"""Installs what the Debian packages have besides the code, if keel was installed with pip.

The files are those of the packages, changed to start the running Python interpreter.

Invariants:
* No file here has the path of a packaged file. So the packages can be installed over them.
* UNFINISHED exists from the first change until systemd has loaded it. So an interrupted run is
  repeated.
* Only files with a fixed name, or with keel's mark, are removed.
* Once the package keel is installed, `complete` removes these files, which would hide its own.
"""

import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path

import keel
from keel.places import unit_names
from keel.places.paths import Paths
from keel.ports import Console, Files, Processes, Units
from keel.results.errors import StateCorrupt

SOURCES = Path(keel.__file__).parent / "units"
SETTINGS = Path(keel.__file__).parent / "etc"
LOCAL = Path("usr/local")
COMMAND = LOCAL / "bin/keel"
UNITS = LOCAL / "lib/systemd/system"
LIBEXEC = LOCAL / "libexec/keel"
PREPARE_ETCD = LIBEXEC / "prepare-etcd"
UNFINISHED = LIBEXEC / "unfinished"
LINK_AGAIN = "reenable"  # codespell:ignore
PREPARE_SECONDS = 60.0  # the script queries etcd twice, for up to ten seconds each
ETCD_CONDITION = UNITS / "etcd.service.d/10-keel.conf"
NO_UNITS = (
    ETCD_CONDITION,
    PREPARE_ETCD,
    UNITS / "nftables.service.d/10-keel-tables.conf",
    LOCAL / "lib/systemd/network/10-keel.network",
    LOCAL / "lib/tmpfiles.d/keel.conf",
)
"""The destinations of the files in SOURCES that are not units."""
APT_SETTINGS = {
    Path("etc/apt/preferences.d/keel-etcd-local"): "apt-preferences",
    Path("etc/unattended-upgrades/plugins/keel-etcd-local.py"): "unattended-upgrades-plugin",
    # Debian 12's unattended-upgrades loads no plugins, so this name sorts after the usual ones.
    Path("etc/apt/apt.conf.d/zz-keel-etcd-local"): "unattended-upgrades",
}
FORMER_SETTINGS = Path("etc/apt/apt.conf.d/52keel-etcd-local")
OTHER_SETTINGS = {Path("etc/needrestart/conf.d/keel-local.conf"): "needrestart"}
FOR_ETCD = (ETCD_CONDITION, *APT_SETTINGS)
SHARE = LOCAL / "share"
HELP_FILES = {
    "keel.8": SHARE / "man/man8/keel.8",
    "keel-mesh.8": SHARE / "man/man8/keel-mesh.8",
    "keel-mesh-etcd.8": SHARE / "man/man8/keel-mesh-etcd.8",
    "keel.spec.5": SHARE / "man/man5/keel.spec.5",
    "keel.bash": SHARE / "bash-completion/completions/keel",
    "keel.fish": SHARE / "fish/vendor_completions.d/keel.fish",
    "_keel": SHARE / "zsh/site-functions/_keel",
}
MANUAL = b"\nDocumentation=man:keel-mesh"  # marks a unit as keel's
HEADER = "#!/bin/sh\n# Laid by keel"  # marks a program as keel's, also one of an earlier release
NOTICE = "# Written by keel. `keel spec apply` undoes every change to this file.\n"
PROGRAMS = {
    "keel": "entry()",
    "channel": 'guarded("keel.entrypoints.channel")',
    "passes": 'guarded("keel.entrypoints.worker")',
    "etcd-guard": 'guarded("keel.entrypoints.etcdguard")',
    "etcd-proxy": 'guarded("keel.entrypoints.etcd_proxy")',
    "registrar": 'guarded("keel.entrypoints.registrar")',
}
LAUNCHER = """\
import sys
try:
    from keel.__main__ import entry, guarded
except ModuleNotFoundError:
    print({error!r}, file=sys.stderr)
    sys.exit(70)
{call}"""
LOCAL_PATHS = {
    "/usr/bin/keel": f"/{LIBEXEC}/keel",
    "/usr/libexec/keel": f"/{LIBEXEC}",
    "/usr/share/keel/overlays/etcd": "/usr/bin/etcd",
}
"""Paths in the packaged units, and their replacements."""
HOMES = tuple(map(Path, ("/home", "/root", "/run/user")))  # ProtectHome=yes hides these paths


class LocalInstallation:
    """`help_files` returns the man pages and the completions, by their names."""

    def __init__(
        self,
        paths: Paths,
        *,
        files: Files,
        units: Units,
        proc: Processes,
        console: Console,
        help_files: Callable[[], Mapping[str, str]],
    ) -> None:
        self._paths = paths
        self._root = paths.root
        self._files = files
        self._units = units
        self._proc = proc
        self._console = console
        self._help_files = help_files

    def complete(self, *, etcd: bool) -> None:
        """Install the files, and with `etcd` also the files for etcd. If the Debian package is
        installed, remove the local files instead."""
        if self._is_packaged():
            self._give_way_to_package()
            return
        # The units' sandbox can write to this directory only if it exists when they start.
        if not self._files.exists(self._paths.spec.parent):
            self._files.make_dir(self._paths.spec.parent, mode=0o755)
        if not self.is_current(etcd=etcd):
            help_files = self._help_files()
            was_installed = any(self._installed())
            self._write({UNFINISHED: b""})
            self._write({HELP_FILES[name]: text.encode() for name, text in help_files.items()})
            if self._has_own_command():
                self._write({COMMAND: program(sys.executable, PROGRAMS["keel"]).encode()})
            self._reconcile(_wanted(etcd=etcd))
            if was_installed:
                self._restart_channel()
            self._files.remove(self._root / UNFINISHED)
        if etcd:
            done = self._proc.run([f"/{PREPARE_ETCD}"], timeout_seconds=PREPARE_SECONDS)
            for line in done.stderr.decode("utf-8", "replace").splitlines():
                self._console.say(line.removeprefix("keel: "))

    def is_current(self, *, etcd: bool) -> bool:
        wanted = {} if self._is_packaged() else _wanted(etcd=etcd)
        return set(self._installed()) == wanted.keys() and not self._differing(wanted)

    def would_stop_etcd(self) -> bool:
        if self._is_packaged():
            return False
        argv = ["sh", str(SOURCES / PREPARE_ETCD.name), "--check"]
        done = self._proc.run(argv, timeout_seconds=PREPARE_SECONDS, check=False)
        return done.stdout == b"empty\n"

    def clear(self) -> None:
        """Remove the files that `complete` installed. The command stays."""
        paths = self._paths
        if not self._is_packaged():  # otherwise purging the package removes them
            sockets = (paths.channel_drop_in.parent, paths.etcd_proxy_drop_in.parent)
            for drop_in in (paths.etcd_drop_in, *sockets):
                self._files.remove(drop_in)
        if any(self._installed()):
            self._begin_removal()
            self._end_removal()

    def _is_packaged(self) -> bool:
        return self._files.exists(self._paths.packaged)

    def _give_way_to_package(self) -> None:
        if self._has_own_command():
            self._files.remove(self._root / COMMAND)
        if not any(self._installed()):
            return
        self._write({UNFINISHED: b""})
        self._begin_removal()
        # The links that enable the units have pointed to the local files.
        self._proc.run(["systemctl", LINK_AGAIN, "--quiet", *unit_names.ENABLED_UNITS])
        self._restart_channel()
        self._units.start(unit_names.TEND_UNIT, block=False)  # etcd needs the packaged guard.
        self._end_removal()

    def _begin_removal(self) -> None:
        for place in HELP_FILES.values():
            self._files.remove(self._root / place)
        self._reconcile({})

    def _end_removal(self) -> None:
        self._files.remove(self._root / UNFINISHED)
        if not self._files.names(self._root / LIBEXEC):
            self._files.remove(self._root / LIBEXEC)

    def _restart_channel(self) -> None:
        """The worker restarts with the channel. The packages restart the same services."""
        services = (unit_names.CHANNEL_UNIT, unit_names.REGISTRAR_UNIT)
        self._proc.run(["systemctl", "try-restart", "--no-block", *services])

    def _reconcile(self, wanted: Mapping[Path, bytes]) -> None:
        """Install exactly these files, and reload systemd."""
        for place in set(self._installed()) - {UNFINISHED, *wanted}:
            self._files.remove(self._root / place)
        self._write(self._differing(wanted))
        self._units.reload_configuration()

    def _differing(self, wanted: Mapping[Path, bytes]) -> dict[Path, bytes]:
        return {place: text for place, text in wanted.items() if self._content(place) != text}

    def _write(self, contents: Mapping[Path, bytes]) -> None:
        for place, content in contents.items():
            path = self._root / place
            if not self._files.exists(path.parent):
                self._files.make_dir(path.parent, mode=0o755)
            is_program = place == COMMAND or place.is_relative_to(LIBEXEC)
            self._files.write(path, content, mode=0o755 if is_program else 0o644)

    def _installed(self) -> Iterator[Path]:
        """The files that this or another version of keel installed, except for HELP_FILES."""
        units, programs = (self._files.names(self._root / place) for place in (UNITS, LIBEXEC))
        yield from (UNITS / name for name in units if self._is_own_unit(name))
        yield from filter(self._is_launcher, (LIBEXEC / name for name in programs))
        fixed = (UNFINISHED, *NO_UNITS, *APT_SETTINGS, *OTHER_SETTINGS, FORMER_SETTINGS)
        yield from (place for place in fixed if self._files.exists(self._root / place))

    def _is_own_unit(self, unit: str) -> bool:
        """Whether keel installed the unit. An operator's unit may also start with `keel-`."""
        return unit.startswith("keel-") and MANUAL in self._content(UNITS / unit)

    def _has_own_command(self) -> bool:
        """Whether the command is a launcher, or the manual's link into a virtual environment."""
        if target := self._files.link_target(self._root / COMMAND):
            return self._files.exists(target.parent.parent / "pyvenv.cfg")
        return self._is_launcher(COMMAND)

    def _is_launcher(self, place: Path) -> bool:
        return self._content(place).startswith(HEADER.encode())

    def _content(self, place: Path) -> bytes:
        try:
            return self._files.read(self._root / place) or b""
        except StateCorrupt:  # a directory of drop-ins, a link, or a large program
            return b""


def _wanted(*, etcd: bool) -> dict[Path, bytes]:
    """Return each file's path below the root directory, and its content."""
    others = {place.name: place for place in NO_UNITS}
    needed = (Path(sys.prefix), Path(sys.base_prefix), Path(keel.__file__).parent.parent)
    texts = {
        others.get(source.name, UNITS / source.name): local_unit(source.read_text(), needed)
        for source in SOURCES.iterdir()
    }
    texts |= {LIBEXEC / name: program(sys.executable, call) for name, call in PROGRAMS.items()}
    for place, source in (APT_SETTINGS | OTHER_SETTINGS).items():
        texts[place] = NOTICE + (SETTINGS / source).read_text()
    return {place: text.encode() for place, text in texts.items() if etcd or place not in FOR_ETCD}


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
    """Return a launcher script. Its version makes the files outdated after an upgrade of keel."""
    prefix = Path(python).parent.parent
    error = (
        f"keel: error: Python finds no keel in {prefix}, as after an upgrade of Debian\n"
        f'keel: hint: see "Upgrading a server with pip" in {prefix}/share/doc/keel/docs/pip.md'
    )
    code = LAUNCHER.format(error=error, call=call)
    return (
        f"{HEADER} {keel.VERSION}, which runs without its package.\n"
        f'exec {shlex.quote(python)} -P -c {shlex.quote(code)} "$@"\n'
    )
