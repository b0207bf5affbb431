"""A majority of the voters goes back to older disks, while the member with newer data is away."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from netns.machines.lab import Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster, hints, mesh

KEYS = 15


def outvote(
    lab: Lab,
    name: Name,
    majority: Sequence[Name],
    prefix: str,
    *,
    away: Callable[[Name], None],
    leaders: Sequence[Name] = (),
) -> dict[str, str]:
    """Return the keys that only `name` has, and one key that only the majority has. Each of
    `leaders` is elected in turn after the snapshot."""
    older = f"{lab.instance}-older"
    keys = {f"{prefix}/{number}": "lost" for number in range(KEYS)}
    lab.save(older)
    try:
        for leader in leaders:
            make_leader(lab, leader)
        for key, value in keys.items():
            etcdcluster.wait_for_write(lab, name, key, value, PATIENCE_SECONDS)
        away(name)
        for other in majority:
            lab.put_back(other, older)
    finally:
        forget_snapshot(older)
    lab.start(*majority)
    etcdcluster.wait_for_write(lab, majority[0], f"{prefix}/later", "new", PATIENCE_SECONDS)
    return keys | {f"{prefix}/later": "new"}


def holds_copy(lab: Lab, name: Name) -> bool:
    argv = ["test", "-e", "/var/lib/keel/snapshots/held.db"]
    return lab.exec(name, argv, check=False).returncode == 0


def has_given_up(lab: Lab, name: Name) -> bool:
    warnings = mesh.status(lab, name)["warnings"]
    return any("keel has stopped etcd" in warning["text"] for warning in warnings)


def make_leader(lab: Lab, name: Name) -> None:
    own = etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]["header"]["member_id"]
    for member in lab.state().members:  # Only the leader accepts this command.
        etcdcluster.etcdctl(lab, member, "move-leader", f"{own:x}", check=False)


def expect_no_alarm(lab: Lab, report: Report, members: Sequence[Name]) -> None:
    alarmed = [member for member in members if "etcd-diverged" in hints.codes(lab, member)]
    report.expect(not alarmed, f"{', '.join(members)} report no difference")


def is_stopped(lab: Lab, name: Name) -> bool:
    state = lab.exec(name, ["systemctl", "is-active", "etcd"], check=False).stdout
    return state.strip() == "inactive"


def restore_keys(lab: Lab, report: Report, name: Name, keys: dict[str, str]) -> None:
    """Type the hint of a member that is in the cluster again, and check the keys of both sides."""
    everyone = lab.state().members
    etcdcluster.wait_for_voters(lab, everyone)
    warning = hints.expect_raised(lab, report, name, "etcd-diverged")
    report.note(warning.type("keel mesh etcd restore").strip())
    warning.type("mv ")
    expect_no_alarm(lab, report, everyone)
    for member in everyone:
        lacking = keys.items() - etcdcluster.get_all(lab, member, min(keys).split("/")[0]).items()
        report.expect(not lacking, f"{member} has the keys of both sides")
    etcdcluster.expect_one_cluster(lab, report, everyone, "together")
