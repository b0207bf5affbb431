"""The types of handlers, here so that the packages below keel.mesh.handlers can define some."""

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from keel.mesh.channel.limits import QUICK, Bound
from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.spec.model import Spec


class Request(Struct, frozen=True, kw_only=True):
    """A live member's message that passed all checks, with this node's state when it came."""

    host: Host
    spec: Spec
    node: Node
    member: Member
    body: Any


class Handler(Struct, frozen=True):
    """Serves one kind of message: `handle` gets a `body` of this type and returns the answer's."""

    body: type
    handle: Callable[[Request], object]
    bound: Bound = QUICK
