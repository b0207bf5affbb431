"""The inviter's side of a join's last step, in which the joining node becomes a member.

Only the admitter that is nearest to the founder may remove a key. A second admitter could therefore
cancel a removal that it has not heard of yet.

A token that only reconnects an existing member leaves no record in the roster. So an inviter whose
disk is restored within a day may accept such a token again, but only from that member.

Invariants:
* The new admission enters the roster only if the key is neither a member nor removed.
* (C1) A node that another member has admitted sends that chain of admissions before it confirms.
  The chain waits in the claim, and enters the roster together with the node's self record. The
  chain alone would give the node's peer a WireGuard key that the node may have rotated since.
* Neither a ping nor a link of the chain admits a key. So a sync that runs meanwhile cannot complete
  the join before the whole chain has arrived.
"""

from keel.mesh.channel.exchange import Hello
from keel.mesh.invite import files
from keel.mesh.invite.invite_state import Claim, InvitePhase, InviteState, open_at
from keel.mesh.lifecycle import invite_cancellation
from keel.mesh.lifecycle.inviter import EtcdSteps
from keel.mesh.membership import validation
from keel.mesh.membership.records import ADMISSION
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import tunnel
from keel.ports import Host
from keel.results.errors import KeelError, Refused
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import SigningKey

MAX_UNKNOWN_LINKS = 64  # The most admissions in a chain that this node may have missed.


def receive(host: Host, spec: Spec, key: SigningKey, hello: Hello, etcd: EtcdSteps) -> bool:
    """Handle a hello of a node that has claimed an invite. Return whether the join is complete."""
    with store.locked_node(host) as node:
        for invite in reversed(files.load_invites(host)):
            claim = invite.claim
            if claim is None or claim.ed25519 != key or not open_at(invite, host.clock.now()):
                continue
            # Neither a ping nor a link of the chain admits a key.
            if not hello.confirms and not node.view.knows(key):
                _keep_link(host, node, invite, claim, hello.record)
                return False
            _refuse_lost_name(host, node, invite, claim)
            node = _admit(host, node, claim, hello.record)
            _relay_enrolment(host, claim, etcd)
            spent = replace(invite, phase=InvitePhase.SPENT, closed=host.clock.now())
            files.save_invite(host, spent)
            tunnel.update_peers(host, spec, node)
            return True
    return False


def _keep_link(
    host: Host, node: Node, invite: InviteState, claim: Claim, record: bytes | None
) -> None:
    """Keep the record if it is an admission that this node lacks (C1)."""
    chain = claim.chain or ()
    if record is None or record in chain or record in node.roster.raws.values():
        return
    if validation.read(record, node.mesh).kind != ADMISSION:
        return
    if len(chain) >= MAX_UNKNOWN_LINKS:
        raise Refused(
            "join-behind",
            f"the inviter, {node.name}, has missed too many joins",
            f"run `keel mesh sync` on {node.name}, then run the same command again",
        )
    files.save_invite(host, replace(invite, claim=replace(claim, chain=(*chain, record))))


def _refuse_lost_name(host: Host, node: Node, invite: InviteState, claim: Claim) -> None:
    if not invite_cancellation.has_lost_name(node, invite):
        return
    invite_cancellation.close(host, node, invite)
    units.trigger_sync(host)  # The sync removes the peer, which this answer still needs.
    raise Refused(
        "join-name",
        f"another machine has joined as {claim.name} since this join began",
        "run `keel mesh leave` on the new node. To add that node too, join with a new invite",
    )


def _admit(host: Host, node: Node, claim: Claim, self_record: bytes | None) -> Node:
    own = () if self_record is None else (self_record,)
    node, _ = store.merge_locked(host, node, (*(claim.chain or ()), *own))
    if not node.view.knows(claim.ed25519):
        node, _ = store.merge_locked(host, node, (claim.admission, *own))
    return node


def _relay_enrolment(host: Host, claim: Claim, etcd: EtcdSteps) -> None:
    try:
        etcd.relay_enrolment(host, claim)
    except KeelError as error:  # No join fails because of etcd.
        host.console.say(
            f"cannot forward the certificate request of {claim.name} to the signer:"
            f" {error.summary()}"
        )
