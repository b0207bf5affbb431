"""The state of keel's own systemd units, as keel.mesh.node.units has found it. Pure."""

from collections.abc import Mapping

from msgspec import Struct

from keel.ports import UnitState

MASKED = "is masked"
FAILED = "has failed"
SKIPPED = "was skipped by systemd, because one of its conditions is not met"
HELD = "the installation of keel's package is unfinished, so systemd starts none of keel's services"
FINISH_INSTALLATION = (
    "run `apt-get --fix-broken install`. If apt says that dpkg was interrupted, run"
    " `dpkg --configure -a`. If apt would remove one of keel's packages, answer no, and repeat the"
    " upgrade instead"
)
RESTART_SERVICES = "systemctl restart keel-passes.socket keel-channel"
OWNER_REPAIRS = {
    "/etc/keel/": "chown root: /etc/keel /etc/keel/.spec.json",  # Programs own their credentials.
    "/var/lib/keel/": "chown -RH root: /var/lib/keel",
}


class OwnUnits(Struct, frozen=True, kw_only=True):
    """The state of keel's units and of etcd.service. `wrong` describes each faulty unit."""

    listens: bool
    wrong: Mapping[str, str]
    states: Mapping[str, UnitState]
    etcd: UnitState
    is_held: bool = False
    """An upgrade of the package blocks every service. That is then the only fault."""

    def remedy(self, unit: str) -> str:
        """Return the remedy for a faulty unit, or "" if `keel spec apply` repairs the unit."""
        if self.wrong[unit] == MASKED:
            return unmask_remedy(unit, self.states[unit])
        if self.wrong[unit] == SKIPPED:
            return (
                f"run `systemctl status {unit}` to see the condition, and remove it from its"
                f" drop-in. Then run `systemctl daemon-reload && systemctl start {unit}`"
            )
        if self.wrong[unit] == FAILED and unit.endswith(".service"):
            cause = f"fix the cause that `journalctl -u {unit}` shows"
            return f"{cause}, then run `systemctl start {unit}`"
        return ""


def unmask_remedy(unit: str, state: UnitState) -> str:
    """Return the remedy for a masked unit. keel never removes an operator's mask."""
    option = " --runtime" if state.enabled == "masked-runtime" else ""
    return f"run `systemctl unmask{option} {unit}`, then `keel spec apply`"


def owner_remedy(error: str) -> str:
    """Return the remedy if a service could not open one of keel's files, and otherwise ""."""
    for directory, repair in OWNER_REPAIRS.items():
        if directory in error and "permission denied" in error:
            return f"run `{repair}`, then `{RESTART_SERVICES}`"
    return ""
