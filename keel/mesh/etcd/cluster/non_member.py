"""Explains why a command for etcd's members fails on a node that is not one of them.

Such a command fails at its first use of etcd, with a hint that assumes a member. The hint cannot
help on a node that was removed, that cannot run etcd, or that is still waiting to join the cluster.
"""

import contextlib
from collections.abc import Iterator

from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.etcdstate import Stage, files
from keel.mesh.membership.members import list_names
from keel.mesh.node import removed, self_record, spec_file, store
from keel.ports import Host
from keel.results.errors import Refused
from keel.values.types import Mode

Explanation = tuple[str, str]
"""The summary and the remedy of a refusal."""


def why_unable(host: Host) -> Explanation | None:
    """Explain why this node cannot run etcd. Return None if the node can run etcd."""
    node = store.require(host)
    if node.is_removed:
        refusal = removed.refusal(host)
        return refusal.summary(), refusal.remedy()
    spec = spec_file.load(host)
    if self_record.is_capable(host, spec):
        return None
    causes = []
    fixes = []
    if not host.overlay.installed():
        # An installation by pip has no overlay package, and uses Debian's etcd directly.
        package = "keel-overlay-etcd" if host.files.exists(host.paths.packaged) else "etcd-server"
        causes.append(f"the package {package} is not installed")
        fixes.append(f"install the package {package}")
    if spec.installation.mode is not Mode.CLOUD_ADVANCED:
        causes.append(f"installation.mode is {spec.installation.mode}")
        fixes.append("set `installation: {mode: cloud_advanced}` in /etc/keel/spec.yaml")
    remedy = f"{', '.join(fixes)}, then run `keel spec apply`"
    is_outside = files.load_cluster(host).stage is Stage.IDLE
    if is_outside and (capable := list_names(capable_others(node))):
        elsewhere = f"run this command on a member that can run etcd ({capable})"
        remedy = f"{elsewhere}. To run etcd on this node too, {remedy}"
    return f"this node cannot run etcd: {' and '.join(causes)}", remedy


def why_outside(host: Host) -> Explanation | None:
    """Explain why this node is not a member of etcd. Return None if the node is a member."""
    is_idle = files.load_cluster(host).stage is Stage.IDLE
    if not is_idle and not store.require(host).is_removed:
        return None
    return why_unable(host) or (
        "this node is not a member of an etcd cluster",
        "run `keel mesh etcd status` to see which members run etcd, and what this node is waiting"
        " for",
    )


@contextlib.contextmanager
def explaining(host: Host, *rules: str) -> Iterator[None]:
    """Reword a refusal whose rule starts with one of `rules`, if this node is not a member of etcd.

    The rule stays the same, because programs match it.
    """
    try:
        yield
    except Refused as error:
        if error.rule.startswith(rules) and (explanation := why_outside(host)):
            raise Refused(error.rule, *explanation) from error
        raise
