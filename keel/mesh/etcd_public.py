"""The functions that other programs import from keel.mesh.etcd.

Their names and arguments never change. keel itself calls keel.mesh.etcd_hooks.
"""

from collections.abc import Callable

from keel.argument_types import checked
from keel.mesh import etcd_hooks
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.lifecycle.joiner import Joined
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.spec.model import Spec

JOIN = "join"
"""The code of a join's failures in failures.json, as release 0.1 wrote it."""

LoadSpec = Callable[[], Spec]

doors = etcd_hooks.handlers
words = checked(etcd_hooks.token_info)
after_create = checked(etcd_hooks.after_create)
enrolment = checked(etcd_hooks.enrolment)


@checked
def before_confirmation(
    host: Host,
    load_spec: LoadSpec,
    enable_spec: object,  # noqa: ARG001  # ignored, and kept for the callers that pass it
    node: Node,
    part: EtcdPart,
) -> None:
    """Store this node's new certificate and prepare etcd, before the join is confirmed."""
    if part.grant is not None:
        etcd_hooks.before_confirmation(host, load_spec(), node, part)


@checked
def after_join(
    host: Host,
    load_spec: LoadSpec,
    enable_spec: object,  # noqa: ARG001  # ignored, and kept for the callers that pass it
    joined: Joined,
) -> tuple[str, ...]:
    """Start etcd if it is due to start. Returns a text for each step that waits or has failed."""
    return etcd_hooks.after_join(host, load_spec(), joined)
