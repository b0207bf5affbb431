"""Measures how soon another member knows of a service's stop, crash or start, beside Consul.

Consul runs as three servers inside the same mesh, and checks the same program every five seconds.
So both see each event at the same moment. The appliances share one clock.
"""

from __future__ import annotations

import json
import random
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

from netns import inside
from netns.benches import footprint, rows
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.images import conda
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import etcdcluster, mesh, services

CONSUL_VERSION = "1.7.3"
CONSUL_UNIT = """\
[Service]
ExecStart=/usr/local/bin/consul agent -config-file=/etc/consul.json
[Install]
WantedBy=multi-user.target
"""
CHECK_SECONDS = 5
WATCHER = Path(inside.__file__).parent / "watch_instance.py"
KINDS = ("keel", "consul")
MEMORY = "ps -o rss= -p $(systemctl show -P MainPID $1)"
CPU = "awk '{print $14 + $15}' /proc/$(systemctl show -P MainPID keel-registrar)/stat"
TICKS = 100  # of that CPU time in a second
MEGABYTES = 30.0
GOALS = {"crash": 1.0, "start": 1.5}

Times = dict[str, list[float]]
"""The seconds of each round, by KINDS."""


class Watch:
    """Follows one member's instance from another member, with keel and with Consul."""

    def __init__(self, lab: Lab, observer: Name, member: Name) -> None:
        self._lab, self._observer = lab, observer
        lab.put(observer, f"/root/{WATCHER.name}", WATCHER.read_text())
        for kind, instance in zip(KINDS, (etcdcluster.address(lab, member), member), strict=True):
            lab.exec(observer, ["systemctl", "stop", f"watch-{kind}"], check=False)
            output = f"--property=StandardOutput=truncate:/run/watch-{kind}"
            program = ["python3", f"/root/{WATCHER.name}", kind, instance]
            lab.exec(observer, ["systemd-run", f"--unit=watch-{kind}", "-G", output, *program])
        self.changed_at(healthy=True)

    def changed_at(self, *, healthy: bool) -> dict[str, float]:
        """Wait for this state, and return when it began."""

        def last(kind: str) -> list[str]:
            argv = ["tail", "-n1", f"/run/watch-{kind}"]
            return self._lab.exec(self._observer, argv, check=False).stdout.split()

        def has_changed() -> bool:
            return all(last(kind)[1:] == [str(int(healthy))] for kind in KINDS)

        self._lab.wait(has_changed, PATIENCE_SECONDS, "keel and Consul to notice the event")
        return {kind: float(last(kind)[0]) for kind in KINDS}

    def time(self, times: Times, event: Callable[[], float], *, healthy: bool) -> None:
        """`event` returns its moment. The pause gives it a random place in a check's period."""
        time.sleep(random.uniform(1, 1 + CHECK_SECONDS))
        moment = event()
        for kind, noticed in self.changed_at(healthy=healthy).items():
            times.setdefault(kind, []).append(noticed - moment)


def measure(lab: Lab, names: Sequence[Name], rounds: int, out: Say) -> list[Row]:
    _set_up(lab, names)
    observer, member, *_ = names
    found: dict[str, Times] = {event: {} for event in ("stop", "crash", "start", "power", "leader")}
    watch = Watch(lab, observer, member)
    for _ in range(rounds):
        for event, words in (("stop", ["stop"]), ("crash", ["kill", "--signal=KILL"])):
            watch.time(found[event], partial(_systemctl, lab, member, *words), healthy=False)
            watch.time(found["start"], partial(_systemctl, lab, member, "start"), healthy=True)
    memory = _memory(lab, member)
    for _ in range(rounds):
        for event in ("power", "leader"):
            _cut_power(lab, names, found[event], of_leader=event == "leader")
        out(f"so far: {found}")
    return [
        _row("the program is stopped", found["stop"], rows.at_most(found["stop"]["keel"], 0, " s")),
        *(
            _row(
                f"the program's {event}", found[event], rows.at_most(found[event]["keel"], s, " s")
            )
            for event, s in GOALS.items()
        ),
        _row("its machine loses power", found["power"], _ratio(found["power"], 1)),
        _row("that machine was both leaders", found["leader"], _ratio(found["leader"], 0.5)),
        memory,
    ]


def _set_up(lab: Lab, names: Sequence[Name]) -> None:
    addresses = {name: etcdcluster.address(lab, name) for name in names}
    check = {"http": f"http://[::1]:{services.PORT}/ready", "interval": f"{CHECK_SECONDS}s"}
    for name in names:
        services.install(lab, name)
        services.declare(lab, name, shop={"port": services.PORT, "check": "/ready"})
        settings = {
            "server": True,
            "bootstrap_expect": len(names),
            "node_name": name,
            "data_dir": "/var/lib/consul",
            "bind_addr": addresses[name],
            "retry_join": [f"[{address}]" for address in addresses.values()],
            "disable_update_check": True,
            "disable_host_node_id": True,
            "service": {"name": "shop", "port": services.PORT, "check": check},
        }
        program = conda.executable("consul", "consul", CONSUL_VERSION)
        lab.put_tree(name, program.parent, "/usr/local/bin")
        lab.put(name, "/etc/consul.json", json.dumps(settings))
        lab.put(name, "/etc/systemd/system/consul.service", CONSUL_UNIT)
        lab.exec(name, ["systemctl", "enable", "--now", "consul"])
    _consul_leader(lab, names)


def _systemctl(lab: Lab, name: Name, *words: str) -> float:
    """Return when systemd has seen the program begin or end."""
    lab.exec(name, ["systemctl", *words, "shop"])
    field = "ExecMainStartTimestamp" if words == ("start",) else "ExecMainExitTimestamp"
    script = f'sleep 0.2; date -d "$(systemctl show --timestamp=us+utc -P {field} shop)" +%s.%N'
    return float(lab.exec(name, ["sh", "-c", script]).stdout)


def _consul_leader(lab: Lab, names: Sequence[Name]) -> Name:
    """Wait until every server votes, and has all instances."""

    def ask(name: Name, path: str) -> str:
        return lab.exec(name, ["curl", "-s", f"127.0.0.1:8500/v1/{path}"], check=False).stdout

    def is_whole() -> bool:
        answers = (ask(name, "health/service/shop?passing") for name in names)
        voters = ask(names[0], "operator/raft/configuration").count('"Voter":true')
        return {voters, *(answer.count('"Service":{') for answer in answers)} == {len(names)}

    lab.wait(is_whole, PATIENCE_SECONDS, "Consul to have all instances")
    leader = ask(names[0], "status/leader")
    return next(name for name in names if etcdcluster.address(lab, name) in leader)


def _cut_power(lab: Lab, names: Sequence[Name], times: Times, *, of_leader: bool) -> None:
    etcdcluster.wait_for_voters(lab, names)
    leader = _consul_leader(lab, names)
    lab.exec(leader, ["keel", "mesh", "etcd", "leader", leader])
    follower, observer = (name for name in names if name != leader)
    victim = leader if of_leader else follower

    def cut() -> float:
        moment = time.time()
        lab.kill(victim)
        return moment

    watch = Watch(lab, observer, victim)
    watch.time(times, cut, healthy=False)
    lab.start(victim)
    watch.changed_at(healthy=True)


def _memory(lab: Lab, name: Name) -> Row:
    ours, theirs = (
        int(lab.exec(name, ["sh", "-c", MEMORY, "sh", unit]).stdout) / 1024
        for unit in ("keel-registrar", "consul")
    )
    return Row(
        what="resident memory of the registrar (MB)",
        keel=f"{ours:.0f}",
        beside=f"Consul: {theirs:.0f}",
        goal=rows.at_most([ours], MEGABYTES, " MB"),
    )


def _row(event: str, times: Times, goal: str) -> Row:
    return Row(
        what=f"{event}, until another member knows (s)",
        keel=rows.summary(times["keel"], 1),
        beside=f"Consul: {rows.summary(times['consul'], 1)}",
        goal=goal,
    )


def _ratio(times: Times, limit: float) -> str:
    return rows.median_ratio(times["keel"], times["consul"], limit)


def costs(lab: Lab, names: Sequence[Name], seconds: float) -> Iterator[Row]:
    """Every member declares every service. Three members run etcd, and the others are clients."""
    mesh.join_all(lab, names[:3])
    for name in names[3:]:
        lab.exec(name, [*mesh.JOIN, "--no-etcd"], input=f"{mesh.invite(lab, names[0])}\n")
    etcdcluster.wait_for_voters(lab, names[:3])
    mesh.wait_until_whole(lab, names)
    time.sleep(footprint.SETTLE_SECONDS)
    without, _ = _rates(lab, names, seconds, ())
    for name in names:
        services.install(lab, name)
    for count in (5, 50):
        declaration = {"unit": "shop", "port": services.PORT, "check": "/ready"}
        for name in names:
            services.declare(lab, name, **{f"shop{number}": declaration for number in range(count)})
        time.sleep(footprint.SETTLE_SECONDS)
        gigabytes, percent = _rates(lab, names, seconds, names)
        yield Row(
            what=f"{count} services on each of {len(names)} idle members: mean of the members",
            keel=f"{percent:.1f} % of a core, {gigabytes - without:.1f} GB more in a month",
        )


def _rates(
    lab: Lab, names: Sequence[Name], seconds: float, registrars: Sequence[Name]
) -> tuple[float, float]:
    """Return a member's GB in a month, sent and received, and a registrar's share of a core."""

    def totals() -> tuple[float, float, float]:
        ticks = [int(lab.exec(name, ["sh", "-c", CPU]).stdout) for name in registrars]
        carried = sum(direction.carried_bytes for direction in lab.counters().values())
        return time.monotonic(), carried, statistics.mean(ticks or [0])

    before = totals()
    time.sleep(seconds)
    took, carried, ticks = (new - old for new, old in zip(totals(), before, strict=True))
    return 2 * carried / took * footprint.MONTH_SECONDS / 1e9 / len(
        names
    ), 100 * ticks / TICKS / took
