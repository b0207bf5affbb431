"""The refusals of `keel mesh replace` that send the operator another way. Each names that way."""

from collections.abc import Sequence

from keel.errors import Refused
from keel.mesh.membership import record_builder
from keel.mesh.membership.members import Member, list_names
from keel.mesh.node.store import Node

ADD_KEY = "run the same command with `--key FILE`, where FILE is the mesh's recovery key"


def for_reset(refusal: Refused, names: Sequence[str], offline: Sequence[Member]) -> Refused:
    """A refusal of the reset, with a hint that names `replace` instead of `reset`."""
    if refusal.rule != "reset-silent":
        return refusal
    everyone = " ".join(sorted([*names, *(member.display for member in offline)]))
    return Refused(
        refusal.rule,
        f"etcd has no quorum, and {list_names(offline)} did not respond either",
        f"bring {list_names(offline)} online. If that is impossible, run `keel mesh replace"
        f" {everyone}` with the same options",
    )


def without_signer_files(node: Node, signer: str, *, needs_reset: bool) -> Refused:
    problem = f"{signer} is the signer, and this node has no copy of its keys"
    with_export = "if you have an export or the signer's disk, add `--from PATH`"
    if node.view.recovery_key is not None:
        return Refused("replace-no-signer", problem, ADD_KEY)
    if not needs_reset:
        return Refused(
            "replace-no-signer",
            problem,
            f"{with_export}. Otherwise `keel mesh etcd signer replace` creates a new root"
            " certificate, and prints the commands for each member. Then run this command again",
        )
    return Refused(
        "replace-no-signer",
        f"{problem}. etcd has also lost its quorum",
        f"{with_export}. Otherwise move the data into a new mesh, by these commands on this node:\n"
        "  `keel mesh etcd reset --only-snapshot` (prints the file SNAPSHOT)\n"
        f"  `keel mesh leave --end-cluster --confirm {node.name}`\n"
        "  `keel mesh create`\n"
        "  `keel mesh invite` (for each of two more machines)\n"
        "  `keel mesh etcd restore SNAPSHOT`",
    )


def without_right(
    node: Node,
    foreign: Sequence[Member],
    dead: Sequence[Member],
    survivors: Sequence[Member],
    *,
    needs_reset: bool,
) -> Refused:
    """`foreign` are the dead members that this node may not remove."""
    problem = f"this node has no right to remove {list_names(foreign)} from the mesh"
    if node.view.recovery_key is not None:
        return Refused("replace-no-right", problem, ADD_KEY)
    for survivor in survivors:
        if all(member.remover == survivor.key for member in dead) and not needs_reset:
            remedy = f"run the same command on {survivor.display}, the inviter"
            return Refused("replace-no-right", problem, remedy)
    voters = sorted([node.name, *(member.display for member in survivors)])
    if 2 * len(voters) > record_builder.electorate_size(node.roster, foreign[0].key):
        option = " --end-cluster" if needs_reset else ""
        lines = [
            f"  on {voter}: `keel mesh remove --lost {name}{option} --confirm {name}`"
            for name in sorted(member.display for member in foreign)
            for voter in voters
        ]
        remedy = "\n".join(("vote on each member, then run this command again:", *lines))
        return Refused("replace-no-right", problem, remedy)
    return Refused(
        "replace-no-right",
        f"{problem}, and the surviving members are too few for a vote",
        _without_majority(node, dead, survivors, needs_reset=needs_reset),
    )


def _without_majority(
    node: Node, dead: Sequence[Member], survivors: Sequence[Member], *, needs_reset: bool
) -> str:
    senior = record_builder.senior_member(node.roster)
    if senior in (node.key, *(member.key for member in survivors)):
        return (
            f"run `keel mesh recovery-key FILE` on {node.name_of(senior)}. Then run this command"
            " again with `--key FILE`"
        )
    invite = (
        "add machines under new names with `keel mesh invite`, until the living members are a"
        " majority. Then run this command again"
    )
    if not needs_reset:
        return invite
    options = " ".join(sorted(f"--dead {member.display}" for member in dead))
    return f"restart etcd with `keel mesh etcd reset {options}`. Then {invite}"
