"""Shifts keel's clock on one appliance. etcd and wireguard-go keep the real time."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import Name

LIBRARY = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1"
DROP_IN = "/etc/systemd/system/keel-.service.d/clock.conf"  # Applies to all keel-* units.
GUARDS_DROP_IN = "/etc/systemd/system/etcd.service.d/90-clock.conf"
GUARD = "/usr/libexec/keel/etcd-guard"


def environment(offset: str) -> dict[str, str]:
    """Return the variables for libfaketime. The monotonic clock is not shifted."""
    return {
        "LD_PRELOAD": LIBRARY,
        "FAKETIME": offset,
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "FAKETIME_NO_CACHE": "1",
    }


BUILT = "sed -i 's/^BUILT = .*/BUILT = \"2010-01-01T00:00:00+00:00\"/' $1"
PACKAGE = "/usr/lib/python3/dist-packages/keel/__init__.py"


def older_keel(lab: Lab, name: Name) -> None:
    """Backdate keel's build time, since keel refuses a clock that is earlier."""
    lab.exec(name, ["sh", "-euc", BUILT, "sh", PACKAGE])


def shift(lab: Lab, name: Name, offset: str) -> None:
    """Shift the clock of keel's units by an offset such as `+10m`. The appliance may be off.

    Use `shifted` for commands.
    """
    lines = [f'Environment="{key}={value}"\n' for key, value in environment(offset).items()]
    lab.put(name, DROP_IN, "[Service]\n" + "".join(lines))
    _reload(lab, name)


def shift_guard(lab: Lab, name: Name, offset: str) -> None:
    """Shift the clock of etcd's start guard. libfaketime has no effect on etcd itself."""
    argv = " ".join(shifted([GUARD], offset))
    lab.put(name, GUARDS_DROP_IN, f"[Service]\nExecStartPre=\nExecStartPre=+/usr/bin/{argv}\n")
    _reload(lab, name)


def _reload(lab: Lab, name: Name) -> None:
    """Reload systemd. An appliance that is off reads the drop-in when it boots."""
    if lab.running(name):
        lab.exec(name, ["systemctl", "daemon-reload"])


def restore(lab: Lab, name: Name) -> None:
    """Undo `shift` and `shift_guard`."""
    lab.exec(name, ["rm", "-f", DROP_IN, GUARDS_DROP_IN])
    lab.exec(name, ["systemctl", "daemon-reload"])


def shifted(argv: list[str], offset: str) -> list[str]:
    """Wrap a command so that its clock is shifted."""
    return ["env", *(f"{key}={value}" for key, value in environment(offset).items()), *argv]
