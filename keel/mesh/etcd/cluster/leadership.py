"""`keel mesh etcd leader NAME`: transfers the leadership to another voter, without an election.

`keel mesh remove` uses the same transfer before it blocks a voter.
"""

from keel.mesh.etcd.ca.health_probe import probe_capable
from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, find
from keel.mesh.node.store import Node
from keel.mesh.reach import path_status
from keel.mesh.reach.tolerance import LinkKind
from keel.ports import Host, attempts
from keel.results import rule_names
from keel.results.errors import DeadlinePassed, Refused
from keel.spec.model import Spec


def move(host: Host, node: Node, name: str) -> bool:
    """Make `name` the leader. Return False if that member already is the leader."""
    address = find(node.view, name).address
    answers = probe_capable(State(host, node))
    serving = [member.address for member in member_list.with_leader(host, node, answers)]
    listed = member_list.read_list(host, serving)
    if isinstance(listed, member_list.NoQuorum):
        raise listed.refusal(rule_names.LEADER_NONE)
    target = member_list.by_address(listed.members, address)
    if target is None or target.learner or address not in serving:
        raise Refused(
            "leader-not-able",
            f"cannot make {name} the leader: {name} is not a healthy voter",
            "run `keel mesh etcd status`, and choose a healthy voter",
        )
    leads = listed.leader == target.id
    host.begin((not leads, "move-leader", name, f"transfer the leadership to {name}"))
    if leads:
        return False
    with member_list.etcd_of(host, listed.leader_at) as leader:
        leader.move_leader(target.id)
        for _ in attempts(host.clock, 15.0, pause=0.5):
            if leader.status().leader == target.id:
                return True
    raise DeadlinePassed("the transfer of the leadership", name)


def successor_for_block(host: Host, spec: Spec, node: Node, blocked: Member) -> Member | None:
    """Return the voter that should lead before this node blocks a member.

    A member of etcd serves only while it reaches the leader. So if one of the two members leads,
    the block stops the other one. The result is None if neither leads, or if no other voter stays
    reachable for both.
    """
    own = local_status.status(host)
    if own is None or not own.leader:
        return None
    answers = probe_capable(State(host, node))
    serving = {m: a.etcd for m, a in answers.items() if a.etcd is not None and a.etcd.leader}
    theirs = next((etcd for member, etcd in serving.items() if member.key == blocked.key), None)
    if theirs is None or own.leader not in (own.member_id, theirs.member_id):
        return None
    device = host.wireguard.show(spec.network.wireguard.interface)
    paths = path_status.topology(host, node, device, path_status.ask(host, node, serving), ())
    pair = (node.key, blocked.key)

    def stays_reachable(voter: Member) -> bool:
        links = [paths.link(key, voter.key) for key in pair]
        # The block also ends a path on which one of the two members is the other one's relay.
        return all(link.kind is not LinkKind.NONE and link.relay not in pair for link in links)

    voters = (m for m, etcd in serving.items() if not etcd.learner and m.key != blocked.key)
    return min(filter(stays_reachable, voters), key=lambda voter: voter.display, default=None)
