"""The steps of `keel mesh etcd tend`, in the order in which a pass runs them. Pure.

keel.mesh.reconcile.tend has each step's function. The declarations are here because the status and
the join name steps too, and may not import those functions.

A step follows the steps that may prepare its work, so that one pass completes most changes. Each
step checks its own conditions, and runs even if an earlier step has failed. Work for an earlier
step is done in the next round of the pass, or in the next pass.
"""

from enum import Enum, auto

from msgspec import Struct


class RunBy(Enum):
    """The nodes that run a step."""

    SIGNER = auto()  # The other members with etcd report the step as idle.
    ETCD_MEMBERS = auto()  # Members that can run etcd, even before the cluster exists.
    ETCD_MEMBERS_AND_CLIENTS = auto()  # A client has certificates, but no etcd.
    ALL_MEMBERS = auto()
    ALL_NODES = auto()  # Also a node that was removed.
    REMOVED_NODES = auto()


class TendStep(Struct, frozen=True, eq=False):
    name: str
    """Identifies the step in JSON and in failures.json, so it never changes."""
    title: str
    """For people, in lower case."""
    run_by: RunBy


_DECLARED: dict[str, TendStep] = {}


def _step(name: str, title: str, run_by: RunBy) -> TendStep:
    """Declare the next step of a pass."""
    _DECLARED[name] = TendStep(name, title, run_by)
    return _DECLARED[name]


# Certificates

SIGNER = _step("signer", "signing record", RunBy.ETCD_MEMBERS_AND_CLIENTS)
SIGNER_CATCH_UP = _step("memory", "signer catch-up", RunBy.SIGNER)
CREDENTIALS = _step("credentials", "intermediate certificate", RunBy.ETCD_MEMBERS_AND_CLIENTS)
CLAIMS = _step("claims", "unconfirmed joins", RunBy.SIGNER)
RENEWAL = _step("renewal", "certificate renewal", RunBy.ETCD_MEMBERS_AND_CLIENTS)
CLIENT_PORT = _step("client-port", "server certificate", RunBy.ETCD_MEMBERS)
REVOCATION = _step("revocation", "certificate revocation", RunBy.SIGNER)
CRL = _step("crl", "revocation list", RunBy.ETCD_MEMBERS_AND_CLIENTS)

# This node's etcd

RESET = _step("reset", "cluster reset", RunBy.ETCD_MEMBERS)
BOOTSTRAP = _step("birth", "bootstrap", RunBy.SIGNER)
ETCD = _step("etcd", "local etcd", RunBy.ETCD_MEMBERS)
COMPARISON = _step("comparison", "data comparison", RunBy.ETCD_MEMBERS)
ROOTS = _step("roots", "trusted roots", RunBy.ETCD_MEMBERS)
ROTATION = _step("rotation", "root rotation", RunBy.ETCD_MEMBERS)
SERVED = _step("served", "certificate in use", RunBy.ETCD_MEMBERS_AND_CLIENTS)

# Certificates for others

RELAY = _step("relay", "relayed certificate requests", RunBy.ALL_MEMBERS)
PROGRAMS = _step("programs", "program credentials", RunBy.ETCD_MEMBERS_AND_CLIENTS)

# The cluster's members

MEMBER_REMOVAL = _step("expulsion", "member removal", RunBy.ETCD_MEMBERS)
MEMBERSHIP = _step("membership", "new members", RunBy.SIGNER)
REPLACEMENT = _step("replacement", "member replacement", RunBy.ETCD_MEMBERS)
PLACE = _step("place", "joining the cluster", RunBy.ETCD_MEMBERS)

# Upkeep

SPACE = _step("space", "defragmentation", RunBy.ETCD_MEMBERS)
DISK_COUNTER = _step("lived", "disk counter", RunBy.ETCD_MEMBERS)
SNAPSHOT = _step("snapshot", "daily snapshot", RunBy.ETCD_MEMBERS)
UPDATES = _step("updates", "package updates", RunBy.ETCD_MEMBERS)
RECOVERY = _step("recovery", "recovery files", RunBy.ALL_MEMBERS)
REMOVED = _step("removed", "mesh membership", RunBy.REMOVED_NODES)
# The alerts report the failures of all other steps.
ALERTS = _step("alerts", "alerts", RunBy.ALL_NODES)


def _run_by(*groups: RunBy) -> tuple[TendStep, ...]:
    return tuple(step for step in _DECLARED.values() if step.run_by in groups)


# The pass of each kind of node.
WITH_ETCD = _run_by(*set(RunBy) - {RunBy.REMOVED_NODES})
WITHOUT_ETCD = _run_by(RunBy.ALL_MEMBERS, RunBy.ALL_NODES)
OF_CLIENT = (*_run_by(RunBy.ETCD_MEMBERS_AND_CLIENTS), *WITHOUT_ETCD)
AFTER_REMOVAL = _run_by(RunBy.REMOVED_NODES, RunBy.ALL_NODES)


def title_of(name: str) -> str:
    """Return a step's title in lower case. An unknown name is returned unchanged."""
    return _DECLARED[name].title if name in _DECLARED else name
