"""`keel mesh etcd leader NAME`: transfers the leadership to another voter, without an election."""

from keel.errors import DeadlinePassed, Refused
from keel.mesh.etcd.ca.health_probe import probe_capable
from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import find
from keel.mesh.node.store import Node
from keel.ports import Host, attempts


def move(host: Host, node: Node, name: str) -> bool:
    """Make `name` the leader. Return False if that member already is the leader."""
    address = find(node.view, name).address
    answers = probe_capable(State(host, node))
    serving = [member.address for member in member_list.with_leader(host, node, answers)]
    listed = member_list.read_list(host, serving)
    if isinstance(listed, member_list.NoQuorum):
        raise Refused(
            "leader-none",
            f"cannot reach the leader of etcd: {listed.why}",
            "run `keel mesh etcd status` to see which voters are down. Start those voters, then"
            " run this command again",
        )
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
