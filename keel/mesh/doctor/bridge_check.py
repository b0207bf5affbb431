"""Says which bridges keel forwards for, and which rule blocks the others. Pure.

The check has no finding of its own, because only the operator knows which containers need the mesh.
The status adds the warning for a bridge that seems to be renamed or mistyped.
"""

from keel.mesh.doctor.findings import Check
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.problems.problem import Topic
from keel.mesh.wireguard.bridge_survey import Bridges


def check(bridges: Bridges) -> Check | None:
    """Return None on a machine without any bridge."""
    facts = []
    if bridges.present:
        facts.append(f"keel's rules admit {join_names(bridges.present)}")
    if bridges.missing:
        facts.append(f"this machine has no {join_names(bridges.missing)}")
    if bridges.unlisted:
        facts.append(f"{bridges.blocking_rule} (not in network.bridges)")
    if not facts:
        return None
    return Check(
        Topic.BRIDGES, "; ".join(facts), is_known=not (bridges.missing or bridges.unlisted)
    )
