"""Catching up: after a boot, or after it reached nobody, a node refuses requests until it has
exchanged rosters with one member. Whoever asks may have been removed meanwhile.

Pings and records are still accepted: a ping asks for nothing, and records prove themselves.
"""

from keel.errors import Refused
from keel.mesh.node.units import kick_sync
from keel.ports import Host


def mark_behind(host: Host) -> None:
    if not host.files.exists(host.paths.catching_up):
        host.files.make_dir(host.paths.run)
        host.files.write(host.paths.catching_up, b"")


def refuse_while_behind(host: Host, member: str) -> None:
    """While this node is catching up, start a sync and refuse the request."""
    if not host.files.exists(host.paths.catching_up):
        return
    kick_sync(host)
    raise Refused(
        "channel-behind",
        f"it was away and asks the others first whether {member} is still a member",
        "run the same command again in a moment; the timer does it by itself",
    )
