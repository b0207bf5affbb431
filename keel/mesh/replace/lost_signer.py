"""Finds out for `keel mesh replace` whether the mesh has a signer, and who can take over.

Invariants:
(J1) A signer that was removed earlier counts as dead, whichever members the command names. The new
     machines need their certificates.
(J2) A command that has nothing else to do succeeds only if the signer responds, or if the mesh
     never had a signer.
"""

from collections.abc import Collection, Sequence

from keel.mesh.channel import broadcast
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.signer import succession
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.signer import verified_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import SignerRecord
from keel.mesh.replace import other_ways
from keel.values.types import SigningKey


def last_signer(state: State) -> SigningKey | None:
    """Return the newest signer that this node knows of, even if that member was removed."""
    state = succession.up_to_date(state)
    # A node without a root cannot verify a claim. It takes no keys either, and only refuses.
    claims = sorted(state.node.roster.bodies(SignerRecord), key=lambda claim: claim.epoch)
    return verified_signer(state) or (claims[-1].ed25519 if claims else None)


def is_dead(state: State, named: Collection[SigningKey] = ()) -> bool:
    """Whether the signer is among the `named` members, or was removed (J1)."""
    return last_signer(state) in {*state.node.view.removed, *named}


def is_taking_over(state: State) -> bool:
    """Whether this node has become the signer, but does not sign yet."""
    if last_signer(state) != state.node.key:
        return False
    return state.authority is None or files.load_restored(state.host) is not None


def refuse_silent(state: State) -> None:
    """Refuse a command that has nothing to do, while the signer does not respond (J2)."""
    node, key = state.node, last_signer(state)
    signer = None if key is None or key == node.key else node.view.by_key(key)
    if signer is None or broadcast.answered(broadcast.ping(state.host, node, (signer,))):
        return
    raise other_ways.silent_signer(node, signer)


def refuse_without_root(
    state: State, retry: other_ways.Retry, survivors: Sequence[Member], *, is_futile: bool
) -> None:
    """The signer is dead, and this node cannot take over, because it has no root certificate.

    The command may continue if no survivor has a root either, because only the mesh is left then.
    `is_futile` says that nothing is left to do in the mesh (J2).
    """
    capable = [member for member in survivors if member.capable]
    answers = health_probe.probe(state, capable)
    if able := [member for member in capable if member in answers and answers[member].root]:
        raise other_ways.without_certificate(retry, able[0])
    if is_futile:
        responding = [one.display for one in (state.node.me, *capable) if one and one.capable]
        offline = set(health_probe.capable_others(state.node)) - set(answers)
        raise other_ways.without_any_certificate(retry, next(iter(responding), ""), offline)
