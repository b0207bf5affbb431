"""Makes a member without etcd a client of the cluster.

Such a member gets the same intermediate certificate as a voter. So renewal, revocation and a new
root work in the same way.

Invariants:
* The member requests its first certificate only when a command needs it. A member that never uses
  etcd has no key for etcd, and does not depend on the signer.
* The first root comes from a trust root of this node, as it does in a join.
"""

from keel.mesh import etcd_ids
from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcd.ca import enrol, health_probe, renew
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.signer import signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.trust_store import may_ask
from keel.mesh.monitoring.deciding.etcd_report import Role
from keel.mesh.node import self_record, store
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused, after_change
from keel.results.outcome import Waiting

PING_SECONDS = 3.0  # A voter that needs longer is still listed.


def is_client(state: State) -> bool:
    """Whether this member runs no etcd, while other members can."""
    if state.node.is_removed or self_record.is_capable(state.host, state.spec):
        return False
    return state.cluster.stage is Stage.IDLE and bool(health_probe.capable_others(state.node))


def needs_certificate(state: State) -> bool:
    return is_client(state) and state.leaves is None and signer_member(state) is not None


def get_certificate(host: Host) -> None:
    """Get the certificates that the tend renews from then on. The caller holds the tend's lock."""
    state = State(host)
    if state.intermediate is None:
        with after_change():  # A failure leaves a new key, and maybe a line in the signer's ledger.
            _enrol(state)
    signer_record.check(State(host))
    renewal = renew.renew(State(host))
    if renewal.waiting:
        raise _not_now(renewal.waiting[0])


def _enrol(state: State) -> None:
    host, node = state.host, state.node
    host.console.waiting("Requesting this node's certificate from the signer")
    trusted = [member for member in store.others(node) if may_ask(node.trust, member.key)]
    signer = signer_member(state)
    if signer not in trusted:  # The first root must come from a trust root, as in a join.
        answers = rpc.bodies(health_probe.ask(host, node, trusted)).values()
        if root := next((answer.root for answer in answers if answer.root), None):
            host.files.make_dir(host.paths.etcd)
            host.files.write(host.paths.etcd_pinned, root.encode())
    if waiting := enrol.enrol(host, node, enrol.OWN_CERTIFICATE):
        raise _not_now(waiting)


def _not_now(waiting: Waiting) -> Refused:
    remedy = "run `keel mesh status`, and follow its hints. Then run this command again"
    return Refused(rule_names.NO_CERTIFICATE, waiting.text, remedy)


def endpoints(state: State) -> list[str]:
    """Return the voters' client URLs. Those that do not serve now come last, as they may return."""
    members = sorted(health_probe.capable_others(state.node), key=lambda member: member.display)
    pings = broadcast.ping(state.host, state.node, members, timeout_seconds=PING_SECONDS)
    roles = {member: hello.etcd for member, hello in rpc.bodies(pings).items()}
    voters = [member for member in members if roles.get(member) == Role.VOTER]
    voters += [member for member in members if roles.get(member) in (Role.SILENT, None)]
    # Before the cluster has started, these members are the future voters.
    return [etcd_ids.client_url(member.address) for member in voters or members]
