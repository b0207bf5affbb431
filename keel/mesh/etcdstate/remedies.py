"""The remedies about etcd that both the commands and the status give. Pure."""

from keel.remedy import Case, Remedy, run, when


def trust_signer(name: str) -> Remedy:
    """Return the remedy for a node that cannot verify that this member is the signer."""
    return when(Case.SIGNER, [name], run(f"keel mesh trust add --root {name}"))


def replace_root(signer_name: str, why: str) -> Remedy:
    command = f"keel mesh etcd replace-ca-now --confirm {signer_name} --follow"
    return run(command, why, on=signer_name)


def if_stolen(holder: str, signer_name: str) -> Remedy:
    return when(Case.STOLEN, [holder], replace_root(signer_name, "to replace the root at once"))


PATRONI_STEPS = '"When etcd goes back in time" in docs/postgresql.md'
BEFORE_A_RESET = f"If you use Patroni, first follow {PATRONI_STEPS}"
"""A reset cannot protect a prefix, because the newer values are lost."""
