"""Groups members by admitter, so that one limit covers a member and all keys that it admitted.

The trunk is a set of members, such as the founder. Each member that the trunk admitted is the head
of a branch. Only the shortest chains of admissions count. So a member that admits an existing
member again cannot move that member out of its branch.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Mapping

from keel.mesh.membership.validation import VerifiedRecord
from keel.values.types import SigningKey


def heads(
    distance: Mapping[SigningKey, int],
    admissions: Iterable[VerifiedRecord],
    *,
    trunk: Container[SigningKey],
) -> dict[SigningKey, set[SigningKey]]:
    """Return, for each admitted key, the heads of the branches that contain the key."""
    admitters = nearest_admitters(distance, admissions)
    found: dict[SigningKey, set[SigningKey]] = {}
    for key in sorted(admitters, key=distance.__getitem__):
        if any(admitter in trunk for admitter in admitters[key]):
            found[key] = {key}
        else:
            found[key] = {head for admitter in admitters[key] for head in found.get(admitter, ())}
    return found


def nearest_admitters(
    distance: Mapping[SigningKey, int], admissions: Iterable[VerifiedRecord]
) -> defaultdict[SigningKey, set[SigningKey]]:
    """Return, for each key, the admitters that are on a shortest chain from the founder."""
    admitters: defaultdict[SigningKey, set[SigningKey]] = defaultdict(set)
    for entry in admissions:
        subject = entry.admission.ed25519
        if entry.signer in distance and distance[entry.signer] + 1 == distance[subject]:
            admitters[subject].add(entry.signer)
    return admitters
