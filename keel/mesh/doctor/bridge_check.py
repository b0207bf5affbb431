"""Says which bridges keel forwards for, and which rule blocks the others. Pure.

An unlisted bridge is no finding, because only the operator knows which containers need the mesh.
The status adds the warning for a bridge that seems to be renamed or mistyped.
"""

from collections.abc import Mapping

from keel.mesh.doctor.findings import SEE_BELOW, Check
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.problems.catalog import finding
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Topic
from keel.mesh.wireguard.bridge_survey import Bridges


def check(bridges: Bridges, faults: Mapping[str, str | None]) -> Check | None:
    """Return None on a machine without any bridge.

    `faults` says why a listed interface is unsuitable. `keel spec apply` refuses such an interface,
    but it may have appeared or changed later.
    """
    if findings := tuple(
        finding(Code.BRIDGE_LAN, f"network.bridges lists {name}, which {fault}", subject=name)
        for name, fault in faults.items()
        if fault
    ):
        return Check(Topic.BRIDGES, SEE_BELOW, findings)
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
