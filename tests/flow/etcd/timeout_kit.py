"""Lets chosen requests to an etcd time out, while that etcd keeps serving."""

import math
from functools import partial

from keel.mesh.etcd_errors import GrpcCode
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST


def time_out(world, name, *methods, at, count=math.inf):
    """These requests of the member `name` to the members `at` time out, `count` times or until
    the returned function is called."""
    node = world.net.nodes[name]
    usual = node.etcd_at
    addresses = {world.loaded(one).address for one in at} | ({LOCALHOST} if name in at else set())

    def late(request, *arguments, timeout_seconds=20.0, **options):
        nonlocal count
        if count <= 0:
            return request(*arguments, timeout_seconds=timeout_seconds, **options)
        count -= 1
        world.net.clock.sleep(timeout_seconds)
        raise EtcdError(GrpcCode.DEADLINE, "the connection timed out")

    def etcd_at(address):
        gateway = usual(address)
        for method in methods if address in addresses else ():
            setattr(gateway, method, partial(late, getattr(gateway, method)))
        return gateway

    node.etcd_at = etcd_at
    return partial(setattr, node, "etcd_at", usual)
