"""The message `reach`, which asks a member for its paths and its host names. Pure.

An answer is only a member's claim. It never decides who is a member, and WireGuard authenticates
every packet, whichever endpoint is tried.
"""

from enum import StrEnum

from msgspec import Struct

from keel.mesh.membership.records import check_length
from keel.values.types import MAX_HOST_NAMES, Endpoint, SigningKey, split_host_name

MAX_PATHS = 1024  # A roster keeps no more admissions.


class AskReach(Struct, frozen=True, kw_only=True):
    """The request has no arguments."""


class PathKind(StrEnum):
    DIRECT = "direct"
    RELAYED = "relayed"
    NONE = "none"


class MemberPath(Struct, frozen=True, kw_only=True):
    """How one member currently receives the packets of `member`.

    A direct path has the `endpoint` from which the packets come. A relayed path has the `relay`.
    """

    member: SigningKey
    kind: PathKind
    endpoint: Endpoint | None = None
    relay: SigningKey | None = None

    def __post_init__(self) -> None:
        if (self.kind is PathKind.DIRECT) != (self.endpoint is not None):
            raise ValueError("a direct path, and no other, has an endpoint")
        if (self.kind is PathKind.RELAYED) != (self.relay is not None):
            raise ValueError("a relayed path, and no other, has a relay")


class ReachAnswer(Struct, frozen=True, kw_only=True):
    """A member's path to each other member, and its own endpoints of the form HOST-NAME:PORT."""

    paths: tuple[MemberPath, ...] = ()
    host_names: tuple[str, ...] = ()
    can_relay: bool = True

    def __post_init__(self) -> None:
        check_length(self.paths, MAX_PATHS, "paths")
        if len({path.member for path in self.paths}) != len(self.paths):
            raise ValueError("a member has two paths")
        check_length(self.host_names, MAX_HOST_NAMES, "host names")
        for text in self.host_names:
            split_host_name(text)
