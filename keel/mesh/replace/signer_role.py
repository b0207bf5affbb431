"""`keel mesh etcd signer replace --from` makes this node the signer, with the same root.

No member is replaced. A signer that has lost the root's key takes over from itself.

Invariants:
* Only the key of a root that the newest signing record trusts is accepted.
* A signer that responds is not replaced, nor one that has taken over since this node's last pass.
  Both are checked after the passphrase was entered.
* The new signing record skips epochs, so it would outrank a later signer or root. No member that
  responds may therefore follow a newer record. A signer that takes over from itself may have been
  restored, so it must hear from more than half of the other members that can run etcd.
"""

from collections.abc import Callable

from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.signer import catch_up, export, record as signer_record, succession
from keel.mesh.etcdstate.remedies import without_root_key
from keel.mesh.etcdstate.signer import has_lost_key, signer_epoch, verified_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.node import removed, store
from keel.mesh.node.store import Node
from keel.mesh.recovery.signer_escrow import Opened
from keel.mesh.replace import other_ways
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.results.remedy import run
from keel.values.types import SigningKey


def take(host: Host, node: Node, open_files: Callable[[], Opened]) -> SigningKey:
    """Become the signer, and return the previous signer, which may be this node."""
    removed.refuse_removed(host, node)
    is_own = has_lost_key(succession.up_to_date(State(host, node)))
    previous = node.key if is_own else export.require_signer_gone(host, node)
    signer_record.next_epoch(host, node)  # refuses if no epoch is left
    try:
        opened = open_files()
        signer_record.root_for_takeover(host, node, opened.state)
    except Refused as refusal:
        if not is_own or refusal.rule != rule_names.SIGNER_STATE:
            raise
        raise Refused(refusal.rule, refusal.summary(), without_root_key(node)) from None
    node = store.require(host)
    state = succession.up_to_date(State(host, node))  # The prompt may have waited for hours.
    if (newest := verified_signer(state)) and newest != previous:
        raise Refused(
            rule_names.SIGNER_NEWER,
            f"{node.name_of(newest)} has just become the signer",
            run("keel mesh etcd tend", "to apply that change"),
        )
    if not is_own:
        export.require_signer_gone(host, node)
    others = [member for member in health_probe.capable_others(node) if member.key != previous]
    answers = health_probe.probe(state, others)
    export.refuse_outdated(state, answers, signer_epoch(state))
    offline = [member for member in others if member not in answers]
    if is_own and not catch_up.is_enough(offline, others):
        has_key, has_export = node.view.recovery_key is not None, opened.record is None
        retry = other_ways.Retry(view=node.view, dead=(), has_key=has_key, has_export=has_export)
        raise other_ways.too_few(retry, offline)
    step = f"make this node the signer instead of {node.name_of(previous)}, with the same root"
    regain = "install the root's key on this node again"
    host.begin((True, "sign", "this node", regain if is_own else step))
    export.take_over(host, opened.state)
    return previous
