"""The types of handlers. They are here so that packages below keel.mesh.handlers can use them."""

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from keel.mesh.channel.limits import QUICK, Bound
from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.spec.model import Spec


class Request(Struct, frozen=True, kw_only=True):
    """A member's message that has passed all checks, with this node's state at its arrival."""

    host: Host
    spec: Spec
    node: Node
    member: Member
    body: Any


class Handler(Struct, frozen=True):
    """Serves one kind of message. `body` is the message's type, and `handle` returns the answer."""

    body: type
    handle: Callable[[Request], object]
    bound: Bound = QUICK
    only_reads: bool = False
    """The message is a question, like every `Ask`. Even a possible copy of a member answers it."""
