"""Groups members by who brought them in, so that a limit can cover a member and all it admitted.

The trunk is a set of members, such as the founder. Each member that the trunk admitted is the head
of a branch. Only the shortest chains of admissions count. So a member that admits an existing
member again cannot move that member out of its branch.
"""

from collections import defaultdict
from collections.abc import Container

from keel.mesh.membership.records import ADMISSION
from keel.mesh.membership.roster import Roster
from keel.types import SigningKey


def heads(roster: Roster, *, trunk: Container[SigningKey]) -> dict[SigningKey, set[SigningKey]]:
    """For each admitted key, the heads of the branches that it is in."""
    admitters = _nearest_admitters(roster)
    found: dict[SigningKey, set[SigningKey]] = {}
    for key in sorted(admitters, key=lambda key: roster.distance[key]):
        if any(admitter in trunk for admitter in admitters[key]):
            found[key] = {key}
        else:
            found[key] = {head for admitter in admitters[key] for head in found.get(admitter, ())}
    return found


def _nearest_admitters(roster: Roster) -> dict[SigningKey, set[SigningKey]]:
    """For each admitted key, its admitters on the shortest chains from the founder."""
    admitters = defaultdict(set)
    for entry in roster.entries.values():
        if entry.kind != ADMISSION:
            continue
        key = entry.admission.ed25519
        if roster.distance[key] == roster.distance[entry.signer] + 1:
            admitters[key].add(entry.signer)
    return admitters
