"""Keeps the members with the newer writes from serving, and observes the fence of the others."""

from collections.abc import Mapping, Sequence
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster


def hold_etcd(lab: Lab, *names: Name) -> None:
    for name in names:
        lab.exec(
            name, ["systemctl", "mask", "--runtime", "--now", "etcd"]
        )  # A tend would start it.


def release_etcd(lab: Lab, *names: Name) -> None:
    for name in names:
        lab.exec(name, ["systemctl", "unmask", "--runtime", "etcd"])
        lab.exec(name, ["systemctl", "start", "--no-block", "etcd"])


def is_raised(lab: Lab, name: Name) -> bool:
    return "keel-fence" in lab.exec(name, ["nft", "list", "tables"]).stdout


def has_rules(lab: Lab, name: Name) -> bool:
    return "prohibit" in lab.exec(name, ["ip", "-6", "rule"]).stdout


def expect_no_quorum(lab: Lab, report: Report, names: Sequence[Name]) -> None:
    """The write waits for 15 s, which is longer than an election."""

    def runs(name: Name) -> bool:
        return lab.exec(name, ["systemctl", "show", "-P", "MainPID", "etcd"]).stdout.strip() != "0"

    for name in names:
        lab.wait(partial(runs, name), PATIENCE_SECONDS, f"etcd to run on {name}")
        report.expect(is_raised(lab, name), f"etcd runs behind a fence on {name}")
    is_written = etcdcluster.put(lab, names[0], "early", "1")
    report.expect(not is_written, f"{' and '.join(names)} are no quorum")


def expect_keys(lab: Lab, report: Report, prefix: str, keys: Mapping[str, str]) -> None:
    """All members serve these keys, and no fence is left."""
    everyone = lab.state().members
    etcdcluster.wait_for_voters(lab, everyone, PATIENCE_SECONDS)
    for name in everyone:
        found = etcdcluster.get_all(lab, name, prefix)
        report.expect(found == keys, f"{name} has all {len(keys)} keys of {prefix}")
    lab.wait(
        lambda: not any(is_raised(lab, name) or has_rules(lab, name) for name in everyone),
        PATIENCE_SECONDS,
        "every fence to go",
    )


def write_keys(lab: Lab, name: Name, prefix: str, count: int) -> dict[str, str]:
    keys = {f"{prefix}{number}": "acknowledged" for number in range(count)}
    for key, value in keys.items():
        etcdcluster.wait_for_write(lab, name, key, value, PATIENCE_SECONDS)
    return keys
