"""The separate steps of a member's removal, for tests that need only some of them."""

from keel.mesh.etcd.cluster import member_removal
from keel.mesh.etcd.cluster.member_removal import Enforced
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.node import store
from keel.mesh.wireguard import tunnel
from tests.flow.world import World


def before(world: World, by: str, name: str, consent: Override | None = None) -> tuple[str, ...]:
    warnings: list[str] = []
    member_removal.check_removal(
        world.host(by),
        world.loaded(by),
        world.member(by, name),
        consent,
        command=f"keel mesh remove {name}",
        warn=warnings.append,
    )
    return tuple(warnings)


def sign(world: World, by: str, name: str) -> None:
    """Sign the removal and update this node's peers, without a pending network change."""
    host, node, subject = world.host(by), world.loaded(by), world.loaded(name)
    with store.locked(host):
        after, _ = store.sign_removal(host, node, subject.key)
        tunnel.update_peers(host, world.spec(by), after)


def remove(world: World, by: str, name: str) -> Enforced:
    """Sign the removal, send it and apply it to etcd, as a confirmed `keel mesh remove` does."""
    sign(world, by, name)
    world.sync(by)
    world.settle()
    found = finish(world, by, name)
    world.settle()
    return found


def finish(world: World, by: str, name: str) -> Enforced:
    """Apply the removal to etcd."""
    key = world.loaded(name).key
    return member_removal.finish_removal(world.host(by), world.loaded(by), key, name)
