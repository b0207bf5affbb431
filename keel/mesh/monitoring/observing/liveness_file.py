"""Reads and writes /run/keel/liveness.json, the latest samples of the peers' byte counters."""

from collections.abc import Mapping

from keel.mesh.channel import broadcast
from keel.mesh.membership.members import Member
from keel.mesh.monitoring.deciding import liveness
from keel.mesh.monitoring.deciding.liveness import Samples
from keel.mesh.node import store
from keel.ports import Host, WgDevice


def load(host: Host) -> Samples:
    return store.load_optional(host, Samples, host.paths.liveness) or Samples()


def update(host: Host, device: WgDevice | None, answers: Mapping[Member, object]) -> Samples:
    """Sample the counters and save them. `answers` has each member's latest reply or error."""
    answered = [member.wireguard for member in broadcast.answered(answers) if member.wireguard]
    samples = liveness.take(load(host), device, now=host.clock.monotonic(), answered=answered)
    if not host.dry_run:
        store.save_optional(host, host.paths.liveness, samples)
    return samples
