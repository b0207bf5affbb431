"""How `keel mesh replace` makes this node the signer: with a copy of the keys, or with a new root.

Invariants:
* (T1) If another survivor follows a newer signing record, this node takes over only with a new
  root, and only if it must reset etcd. Its copy of the keys would bring back a replaced root.
* (T2) A new root is created only if no reachable copy has the key of a root that this node can sign
  with. The new root replaces the other roots at once, because etcd may have no quorum.
* This node removes the old signer with the recovery key before it publishes a new root. The members
  accept the root because of that removal (keel.mesh.etcd.signer.succession).
"""

from contextlib import suppress

from keel.mesh.channel import broadcast
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.signer import export, record as signer_record, succession
from keel.mesh.etcdstate import signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, record_builder
from keel.mesh.node import store
from keel.mesh.recovery import signer_escrow
from keel.mesh.recovery.key import Unlocked
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.results.remedy import run


def check_behind(state: State, again: str, *, may_make_root: bool) -> bool:
    """Return whether a member that responds follows a newer signing record than this node (T1).

    Raises Refused instead of returning True, unless this node may make a new root and its roster
    has no newer signing record that it could follow.

    `state` is the result of `succession.up_to_date`, and `again` is the operator's command.
    """
    epoch = signer.signer_epoch(state)
    answers = health_probe.probe_capable(state)
    ahead = [member.display for member in answers if answers[member].holder_epoch > epoch]
    if ahead and not (may_make_root and succession.claimant(state) is None):
        raise succession.unconfirmed(state) or Refused(
            rule_names.SIGNER_NEWER,
            f"{ahead[0]} knows of a change of the signer or of the root certificate that this node"
            " has not accepted",
            run(again, on=ahead[0]),
        )
    return bool(ahead)


def find_copy(state: State, keys: Unlocked) -> signer_escrow.Opened | None:
    """Return the newest copy with which this node can sign, or None if it needs a new root (T2)."""
    for opened in signer_escrow.open_all(state, keys):
        with suppress(Refused):
            signer_record.root_for_takeover(state.host, state.node, opened.state)
            return opened
    return None


def take_over_with_new_root(host: Host, keys: Unlocked) -> None:
    """Become the signer with a new root. The caller has checked that the old signer is gone."""
    with State(host).locked() as state:
        node, previous = state.node, signer.verified_signer(state)
        records: tuple[bytes, ...] = ()
        if previous is not None and not succession.removed_with_key(node, previous, by=node.key):
            pairs, now = (node.identity.signing, keys.signing), host.clock.now()
            removal = record_builder.new_key_removal(node.roster, *pairs, previous, now=now)
            records = (dsse.encode(removal),)
            # The members accept the new root only because of this removal.
            node, _ = store.merge_locked(host, node, records)
    if records:
        broadcast.push_records(host, node, store.others(node), records)
    export.replace_root_now(host)
