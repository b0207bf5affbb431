"""What the tests of removals share: the record alone, and the etcd cluster's part after it."""

from keel.mesh.etcd.cluster import member_removal
from keel.mesh.etcd.cluster.member_removal import Enforced
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.membership import record_builder
from keel.mesh.node import store
from keel.mesh.wireguard import tunnel
from tests.flow.world import World


def before(world: World, by: str, name: str, consent: Override | None = None) -> tuple[str, ...]:
    return member_removal.check_removal(
        world.host(by),
        world.loaded(by),
        world.member(by, name),
        consent,
        command=f"keel mesh remove {name}",
    )


def sign(world: World, by: str, name: str) -> None:
    """The record, and this node's own peer; the window is not these tests' matter."""
    host, node, subject = world.host(by), world.loaded(by), world.loaded(name)
    with store.locked(host):
        after, _ = store.sign(host, node, record_builder.new_removal, subject.key)
        tunnel.update_peers(host, world.spec(by), after)


def remove(world: World, by: str, name: str) -> Enforced:
    """As `keel mesh remove` once its window is confirmed: signed, told, then etcd."""
    sign(world, by, name)
    world.sync(by)
    world.settle()
    found = finish(world, by, name)
    world.settle()
    return found


def finish(world: World, by: str, name: str) -> Enforced:
    """The cluster's part alone."""
    key = world.loaded(name).key
    return member_removal.finish_removal(world.host(by), world.loaded(by), key, name)
