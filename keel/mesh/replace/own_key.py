"""`keel mesh etcd signer replace --from` on a signer that has lost the root's key.

The signer takes over from itself, and no member is replaced.

Invariants:
* Only the key of a root that the newest signing record trusts is accepted.
* The new signing record skips epochs, so it would outrank a later signer or root. More than half of
  the other members that can run etcd must therefore respond, and none may follow a newer record.
"""

from collections.abc import Callable
from pathlib import Path

from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.signer import (
    catch_up,
    export,
    record as signer_record,
    state as signer_state,
    succession,
)
from keel.mesh.etcd.signer.state import SignerState
from keel.mesh.etcdstate.remedies import without_root_key
from keel.mesh.etcdstate.signer import has_lost_key, signer_epoch
from keel.mesh.etcdstate.state import State
from keel.mesh.node import removed
from keel.mesh.node.store import Node
from keel.mesh.recovery import key as recovery_key, takeover
from keel.mesh.replace import other_ways
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.values.types import Secret


def is_lost(host: Host, node: Node) -> bool:
    return has_lost_key(succession.up_to_date(State(host, node)))


def regain(host: Host, node: Node, source: Path, ask: Callable[[], Secret] | None) -> None:
    """With `ask`, `source` is the recovery key or an export. Otherwise it is a directory."""
    removed.refuse_removed(host, node)
    state = succession.up_to_date(State(host, node))
    is_key = bool(ask and node.view.recovery_key) and not export.is_export(source)
    copied = _open(state, source, ask, is_key=is_key)
    others = health_probe.capable_others(node)
    answers = health_probe.probe(state, others)  # after the prompt, which may have waited for hours
    export.refuse_outdated(state, answers, signer_epoch(state))
    offline = [member for member in others if member not in answers]
    if not catch_up.is_enough(offline, others):
        has_key = node.view.recovery_key is not None
        retry = other_ways.Retry(view=node.view, dead=(), has_key=has_key, has_export=not is_key)
        raise other_ways.too_few(retry, offline)
    signer_record.next_epoch(host, node)  # refuses if no epoch is left
    host.begin((True, "sign", "this node", "install the root's key on this node again"))
    export.take_over(host, copied)


def _open(
    state: State, source: Path, ask: Callable[[], Secret] | None, *, is_key: bool
) -> SignerState:
    host, node = state.host, state.node
    if is_key:
        if opened := takeover.find_copy(state, recovery_key.unlock(host, node, source)):
            return opened.state
        problem = "no reachable member has a copy of the root's key"
        raise Refused(rule_names.SIGNER_STATE, problem, without_root_key(node))
    if ask is None:
        copied = signer_state.collect(host, node, source)
    else:
        copied = export.decrypt(export.read_export(host, source), ask())
    try:
        signer_record.root_for_takeover(host, node, copied)
    except Refused as refusal:
        raise Refused(refusal.rule, refusal.summary(), without_root_key(node)) from None
    return copied
