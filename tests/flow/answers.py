"""Lets a member answer differently than this release would."""

from keel.mesh import etcd_hooks
from keel.mesh.handlers import dispatch
from keel.values.record_types import replace


def lies(world, name, **twists):
    """Make the member pass its responses of these kinds through the given functions."""
    node = world.net.nodes[name]
    handlers = etcd_hooks.handlers()
    kinds = dict(handlers.etcd)
    for kind, twist in twists.items():
        kinds[kind] = replace(kinds[kind], handle=_twisted(kinds[kind].handle, twist))
    twisted = replace(handlers, etcd=kinds)
    node.handler = lambda path, source, body: dispatch.receive(
        node.host, world.spec(name), twisted, path, source, body
    )


def _twisted(act, twist):
    assert act is not None
    return lambda asked: twist(act(asked))
