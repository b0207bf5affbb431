"""Tells the silent members that may be running from the members that are down. Pure.

Invariants:
* (U1) A member is unreachable, not down, if another member has a path to it, or if its last path
  needed a member that is silent too (keel.mesh.reach.last_paths).
* No hint proposes to replace an unreachable member before it has named a way to reach the member.
  Two groups that replaced each other would form two clusters.
"""

from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.deciding.liveness import Liveness
from keel.mesh.monitoring.deciding.mesh_report import MemberReport, MeshReport
from keel.mesh.node.snapshot import Node
from keel.mesh.reach.tolerance import LastPath


def why(mesh: MeshReport, report: MemberReport) -> str | None:
    """Return why the member is unreachable, or None if it is not (U1)."""
    if report.state is Liveness.UP or report.heard or mesh.device is None:
        return None
    name = report.member.display
    if report.state is Liveness.DOWN and (names := mesh.witnesses[report.member.key]):
        reports = f"{join_names(names)} {'reports' if len(names) == 1 else 'report'}"
        return f"{reports} a path to {name}, but this node has none"
    if report.lost_path is None:
        return None
    is_down = all(needed.state is Liveness.DOWN for needed in needed_for(mesh, report))
    return reason(mesh.node, name, report.lost_path, is_down=is_down)


def members(mesh: MeshReport) -> list[MemberReport]:
    return [report for report in mesh.members if why(mesh, report)]


def reason(node: Node, name: str, path: LastPath, *, is_down: bool = True) -> str:
    """Describe a lost path. Without `is_down`, the members that it needs are only suspect."""
    present = [key for key in path.needs if node.view.by_key(key)]
    needed = present or path.needs
    names = join_names(map(node.name_of, needed))
    if not present:
        state = "was removed" if len(needed) == 1 else "were removed"
    elif is_down:
        state = "is down" if len(needed) == 1 else "are down"
    else:
        state = "does not respond" if len(needed) == 1 else "do not respond"
    if path.relayed:
        return f"this node reached {name} through {names}, which {state}"
    return f"this node finds {name} behind NAT only with the help of {names}, which {state}"


def needed_for(mesh: MeshReport, report: MemberReport) -> list[MemberReport]:
    """Return the silent members whose return would restore the path to this member."""
    needs = report.lost_path.needs if report.lost_path else ()
    return [other for other in mesh.members if other.member.key in needs]
