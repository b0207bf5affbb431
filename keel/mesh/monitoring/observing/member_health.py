"""Asks the other members for their critical problems, and for the services that they refuse.

The request replaces the one for a member's paths, so the status takes no longer.
"""

from collections.abc import Collection
from typing import ClassVar

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import HEALTH, check_length
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach.messages import ReachAnswer
from keel.ports import Host, Meanwhile
from keel.text.foreign_text import as_report_of, as_text
from keel.values.types import NodeName

MAX_PROBLEMS = 8


class Reported(Struct, frozen=True, kw_only=True):
    code: str
    text: str


class HealthAnswer(Struct, frozen=True, kw_only=True):
    paths: ReachAnswer
    critical: tuple[Reported, ...] = ()
    refused: tuple[NodeName, ...] | None = None  # the members of services that its etcd refuses

    NEW_FIELDS: ClassVar = ("refused",)

    def __post_init__(self) -> None:
        check_length(self.critical, MAX_PROBLEMS, "problems")
        check_length(self.refused or (), MAX_PROBLEMS, "members")


class Survey:
    """Collects the answers of several rounds of requests."""

    def __init__(self, host: Host, node: Node) -> None:
        self._host = host
        self._node = node
        self.paths: dict[Member, ReachAnswer] = {}
        self.critical: dict[Member, tuple[str, ...]] = {}
        self.refused: dict[Member, tuple[NodeName, ...]] = {}

    def ask(self, members: Collection[Member], seconds: float, meanwhile: Meanwhile | None) -> None:
        host, node = self._host, self._node
        asked = dict.fromkeys(members, Ask())
        replies = rpc.call_all(
            host, node, asked, HEALTH, HealthAnswer, timeout_seconds=seconds, meanwhile=meanwhile
        )
        for member, answer in rpc.bodies(replies).items():
            name = member.display
            texts = (
                f"{as_report_of(name, one.text)} ({as_text(one.code)})" for one in answer.critical
            )
            self.critical[member] = tuple(texts)
            self.refused[member] = answer.refused or ()
            if len(store.others(node)) > 1:  # In a mesh of two, this node knows the only path.
                self.paths[member] = answer.paths
