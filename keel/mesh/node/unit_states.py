"""The state of keel's own systemd units, as keel.mesh.node.units has found it. Pure."""

from collections.abc import Mapping

from msgspec import Struct

from keel.ports import UnitState

MASKED = "is masked"


class OwnUnits(Struct, frozen=True, kw_only=True):
    """The state of keel's units and of etcd.service. `wrong` describes each faulty unit."""

    listens: bool
    wrong: Mapping[str, str]
    states: Mapping[str, UnitState]
    etcd: UnitState


def unmask_remedy(unit: str, state: UnitState) -> str:
    """Return the remedy for a masked unit. keel never removes an operator's mask."""
    option = " --runtime" if state.enabled == "masked-runtime" else ""
    return f"run `systemctl unmask{option} {unit}`, then `keel spec apply`"
