"""The checks before the signer replaces a member that has lost its data.

Invariants:
* (K1) A voter is replaced only if its etcd is not serving, the other healthy voters are a quorum,
  and no difference is found in their data.
* No check depends on another repair. In particular, a learner never causes a refusal, because the
  learner's promotion may be waiting for this replacement.
"""

from collections.abc import Sequence

from keel.mesh.etcd.cluster.quorum_policy import (
    ClusterMember,
    QuorumImpact,
    impact_of,
    unhealthy_voters,
)
from keel.mesh.etcd.local import data_hash
from keel.mesh.etcd.local.plan import MOST_DATA_LOST
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import files
from keel.mesh.membership.members import Member
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.results.errors import Refused


def refuse_replacing(host: Host, *, serves: bool) -> None:
    """Make the checks that both the member and the signer need before a replacement."""
    if serves:
        raise Refused(
            "replace-serves",
            "the member does not need to be replaced: its etcd is serving",
            "no action is needed if `keel mesh etcd status` shows the member as healthy",
        )
    commit_confirm.refuse_pending(host, "replace-window")


def check(host: Host, members: Sequence[ClusterMember], asker: Member) -> ClusterMember | None:
    """Refuse an unsafe replacement (K1). Return the asker's entry in etcd's list, if any."""
    old = next((m for m in members if m.address == asker.address), None)
    if old is None and live_grant(files.load_ledger(host), asker.key) is None:
        raise Refused(
            "replace-not-listed",
            f"there is nothing to replace: {asker.display} is not a member of etcd, and has no"
            " valid certificate",
            f"run `keel mesh etcd status` on {asker.display}, and fix what it is waiting for",
        )
    if old is not None:
        _refuse_removal(host, members, old)
    _refuse_disagreement(host, members, asker)
    return old


def no_quorum(cause: str) -> Refused:
    return Refused(
        "replace-no-quorum",
        f"cannot replace the member: {cause}",
        "start the voters that `keel mesh etcd status` shows as down. If such a voter is running,"
        f" check `keel mesh status` there. Then run this command again. {MOST_DATA_LOST}",
    )


def _refuse_removal(host: Host, members: Sequence[ClusterMember], old: ClusterMember) -> None:
    if old.healthy:
        refuse_replacing(host, serves=True)
    if impact_of(members, old.address) is not QuorumImpact.OPEN:
        down = unhealthy_voters(members, but=old.address)
        cause = f"the other voters are not a quorum without {old.name}"
        raise no_quorum(f"{cause} (down: {down})" if down else cause)


def _refuse_disagreement(host: Host, members: Sequence[ClusterMember], asker: Member) -> None:
    """Refuse a replacement while the other voters have different data.

    The asker would copy the leader's data, which may be the corrupt copy. The asker's own data may
    be needed to decide which voter is right.
    """
    voters = (m for m in members if m.healthy and not m.learner)
    names = {voter.address: voter.name for voter in voters if voter.address != asker.address}
    if pair := data_hash.find_disagreement(host, names):
        one, other = sorted(names[address] for address in pair)
        raise Refused(
            "replace-voters-differ",
            f"{one} and {other} have different data, so {asker.display} might copy corrupt data",
            f"run `keel mesh etcd compare {other}` on {one} to see which data is wrong. See"
            " replace-voters-differ in docs/trouble.md for the next steps",
        )
