"""The interfaces between keel's flows and the outside: one Protocol for each kind of effect.

A flow gets all of them in one Host. keel.system and keel.mesh.etcdclient have the real adapters,
and tests/fakes has the fakes. mypy checks both against these Protocols.

Every effect has a timeout, and may be repeated without harm.
"""

from keel.ports.alerts import Alerts
from keel.ports.channel import CHANNEL_PORT, Channel, Meanwhile, WorkerCall
from keel.ports.clock import Clock, Deadline, Pace, attempts
from keel.ports.console import Console
from keel.ports.files import Files, Locks
from keel.ports.host import Host
from keel.ports.machine import Installation, Machine, Random
from keel.ports.processes import Completed, Processes
from keel.ports.units import UnitRuns, Units, UnitState
from keel.ports.wireguard import WgBackend, WgDevice, WgPeer, WgPeerState, WireGuard

__all__ = [
    "Host",
    "Alerts",
    "Channel",
    "CHANNEL_PORT",
    "Meanwhile",
    "WorkerCall",
    "Clock",
    "Deadline",
    "Pace",
    "attempts",
    "Console",
    "Files",
    "Locks",
    "Installation",
    "Machine",
    "Random",
    "Processes",
    "Completed",
    "Units",
    "UnitRuns",
    "UnitState",
    "WireGuard",
    "WgBackend",
    "WgDevice",
    "WgPeer",
    "WgPeerState",
]
