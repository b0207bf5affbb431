"""Measures how long etcd is down after a power cut of all voters, if one of them stays dead.

The time runs from the boot of the other two voters until each has committed its first write.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from netns.benches import bare, rows
from netns.benches.cuts import SETTLE_SECONDS, Say
from netns.benches.rows import Row
from netns.images import sources
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import SHORT, STANDARD
from netns.steps import etcdcluster, mesh, reboots

GOAL = 0.5
BARE_UNIT = f"""\
[Unit]
After=keel-mesh.service
[Service]
User=etcd
EnvironmentFile={bare.ENV}
ExecStart=/usr/bin/etcd
Restart=on-failure
[Install]
WantedBy=multi-user.target
"""


def measure(new_lab: Callable[[], Lab], names: Sequence[Name], rounds: int, out: Say) -> Row:
    def run(label: str, base: str = "appliance", unit: str = "etcd") -> list[float]:
        with new_lab() as lab:
            lab.up(members=len(names), link=SHORT, base=base)
            mesh.join_all(lab, names)
            if unit == bare.UNIT:
                _boot_into_bare_etcd(lab, names)
            etcdcluster.wait_for_voters(lab, names)
            reboots.write_past_snapshot(lab, names[0], unit)
            for name in names:
                lab.set_link(name, STANDARD)
            times = []
            for _ in range(rounds):
                times.append(reboots.power_cut(lab, names[:-1], unit))
                out(f"{label} serves {times[-1]:.1f} s after the boot")
                time.sleep(SETTLE_SECONDS)
            return times

    ours = run("keel")
    previous = run(sources.PREVIOUS.version, base=sources.PREVIOUS.image)
    plain = run("bare etcd", unit=bare.UNIT)
    return Row(
        what="a power cut of all, and one voter stays dead: from the boot to the first write (s)",
        keel=rows.summary(ours, 1),
        beside=f"{sources.PREVIOUS.version}: {rows.summary(previous, 1)};"
        f" bare etcd: {rows.summary(plain, 1)}",
        goal=rows.median_ratio(ours, previous, GOAL),
    )


def _boot_into_bare_etcd(lab: Lab, names: Sequence[Name]) -> None:
    """keel still brings up WireGuard at the boot."""
    bare.install(lab, names, "bare")
    for name in names:
        lab.exec(name, ["systemctl", "mask", "etcd.service", *bare.KEEL_TEND])
        lab.put(name, f"/etc/systemd/system/{bare.UNIT}.service", BARE_UNIT)
        lab.exec(name, ["systemctl", "enable", "--now", bare.UNIT])
