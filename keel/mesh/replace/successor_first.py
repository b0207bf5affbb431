"""Decides whether `keel mesh replace` adds the new machine before it removes the dead member.

Members behind NAT lose each other when their only relay dies. They look dead, and only a new relay
brings them back. So the relay's successor joins beside the dead member, under the same name. Its
join prints a token for each member that is cut off (keel.mesh.lifecycle.reconnect).

Invariants:
(F1) While a member is cut off and the successor has not joined, the relay is not removed.
(F2) After that, no member is removed until all other members or most voters respond. Each of them
     checks that it cannot reach the dead member. So a member that is merely isolated never removes
     a healthy relay, unless the operator names the other members as dead too.
"""

from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct

from keel.mesh.etcd.cluster import member_removal
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import succession
from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.members import Member, join_names, short_list
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.reach import last_paths, reach_exchange
from keel.mesh.reach.tolerance import LastPath
from keel.mesh.replace.targets import Target
from keel.ports import Host
from keel.results.errors import Refused
from keel.values.types import SigningKey


class LostRelay(Struct, frozen=True, kw_only=True):
    """A dead relay, and the members that are expected back through its successor."""

    relay: Target
    cut_off: tuple[Member, ...]
    successor_responds: bool = False

    @property
    def progress(self) -> str:
        if self.relay.newcomer is None:
            return f"Waiting for the new {self.relay.name} to join"
        if not self.successor_responds:
            return f"Waiting for the new {self.relay.name} to respond"
        return f"Waiting for {short_list(self.cut_off)} to reconnect"


def unreachable(
    host: Host, node: Node, survivors: Collection[Member]
) -> Mapping[SigningKey, LastPath]:
    """Return the silent members that may be running, even if the command names them as dead."""
    with_named = store.require(host)
    lost = last_paths.unreachable(host, with_named, {member.key for member in survivors})
    return {key: path for key, path in lost.items() if node.view.by_key(key)}


def find(
    node: Node,
    targets: Sequence[Target],
    survivors: Collection[Member],
    lost: Mapping[SigningKey, LastPath],
) -> LostRelay | None:
    """Return the target whose successor can bring members back. One such successor is enough."""
    silent = [member for member in store.others(node) if member not in survivors]
    for target in sorted(targets, key=lambda one: (one.newcomer is None, one.invite is None)):
        if target.member and target.newcomer:
            cut_off = [member for member in silent if member != target.newcomer]
        else:
            cut_off = [one for one in silent if _needed(node, lost.get(one.key), target)]
        if cut_off:
            responds = target.newcomer in (*survivors, node.me)
            return LostRelay(relay=target, cut_off=tuple(cut_off), successor_responds=responds)
    return None


def _needed(node: Node, path: LastPath | None, target: Target) -> bool:
    """Names are compared, because the path may have led through a successor that has died too."""
    return path is not None and any(
        succession.of(node.view, key).name == target.name for key in path.needs
    )


def may_finish(state: State, lost: LostRelay, survivors: Collection[Member]) -> bool:
    """Whether enough members are back (F1, F2). Without etcd, every member counts as a voter."""
    node, successor = state.node, lost.relay.newcomer
    if successor is None and lost.relay.member is not None:
        return False
    everyone = [member.address for member in node.view.members if member != successor]
    voters = set(member_removal.recorded(state) or everyone)
    responding = {node.address, *(member.address for member in survivors)}
    return is_majority(len(voters & responding), of=len(voters))


def refuse_useless_successor(host: Host, node: Node, lost: LostRelay) -> None:
    """The members would wait forever for a successor that cannot forward their packets."""
    successor = lost.relay.newcomer
    if successor is None or not lost.successor_responds:
        return
    if successor.key == node.key:
        can_relay = not host.files.exists(host.paths.cannot_relay)
    else:
        answer = reach_exchange.ask(host, node, (successor,)).get(successor)
        can_relay = answer is None or answer.can_relay
    if not can_relay:
        names = join_names(member.display for member in lost.cut_off)
        raise Refused(
            "replace-no-relay",
            f"the new {successor.name} cannot be a relay, so this node cannot reach {names}",
            f"give the new {successor.name} Linux 5.16 or later with the module nft_fwd_netdev, and"
            " run `keel mesh sync` there. Then run this command again",
        )
