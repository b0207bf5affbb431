"""The remedies about etcd that both the commands and the status give. Pure."""

from collections.abc import Collection

from keel.mesh.membership import commands, record_builder
from keel.mesh.node.snapshot import Node
from keel.results.remedy import Case, Place, Remedy, run, when
from keel.values.types import SigningKey

VOTING = '"Voting out a dead senior member" in docs/reference-recovery.md'
NEW_MESH = '"Moving the data into a new mesh" in docs/reference-recovery.md'
SIGNER_SOURCES = (
    "the mesh's recovery key, a file from `keel mesh etcd signer export`, or a copy of the signer's"
    " /var/lib/keel/etcd"
)


def trust_signer(name: str) -> Remedy:
    """Return the remedy for a node that cannot verify that this member is the signer."""
    return when(Case.SIGNER, [name], run(f"keel mesh trust add --root {name}"))


def add_key(node: Node, why: str = "to add a recovery key") -> Remedy:
    """Return the command for a mesh that has no recovery key. Empty if the mesh has one."""
    if node.view.recovery_key is not None or not node.view.members:
        return Remedy()
    senior = record_builder.senior_member(node.roster)
    on = Place.HERE if senior == node.key else node.name_of(senior)
    return run("keel mesh recovery-key FILE", why, on=on)


def with_key(
    node: Node, steps: Remedy, gone: Collection[SigningKey], *, is_theft: bool = False
) -> Remedy:
    """Return steps that need the recovery key, because the members `gone` are lost or stolen."""
    adding = add_key(node)
    if not adding or (senior := record_builder.senior_member(node.roster)) not in gone:
        return Remedy.of(adding, steps)
    name = node.name_of(senior)
    survivors = [member for member in node.view.members if member.key not in gone]
    # A thief could outvote the members while they run a release that counts votes.
    can_vote = not is_theft and 2 * len(survivors) > len(node.view.members)
    return Remedy.of(
        f"the mesh has no recovery key, and only {name} can add one",
        when(Case.TRUSTED, [name], adding),
        f"otherwise see {VOTING}. The last resort is {NEW_MESH}"
        if can_vote
        else f"otherwise see {NEW_MESH}",
    )


def switch_off(name: str) -> str:
    """For a working member that must be replaced."""
    return f"switch {name} off, and keep its disk, which may have the newest writes"


def regain_root_key(node: Node) -> str:
    """For a signer that has lost the root's key. Another member may receive this text."""
    key = "" if node.view.recovery_key is None else "the recovery key, "
    return (
        f"run `keel mesh etcd signer replace --from PATH` on {node.name}, where PATH is {key}an"
        " export of the signer's keys, or a backup of /var/lib/keel/etcd"
    )


def without_root_key(node: Node) -> Remedy:
    """Like `regain_root_key`, and the way out if no copy has the key."""
    return Remedy.of(
        regain_root_key(node),
        "the following steps are only for the case that no such copy has the root's key",
        replace_this_node(node),
    )


def replace_this_node(node: Node) -> Remedy:
    """For a node that cannot get its newest keys back."""
    is_alone = len(node.view.members) == 1
    return when(
        Case.OLD_KEY,
        [node.name],
        run("keel mesh invite", "to add another member") if is_alone else "",
        switch_off(node.name),
        run(commands.replace(node.view, [node.key]), on=Place.ANOTHER),
    )


def replace_root(signer_name: str, why: str) -> Remedy:
    command = f"keel mesh etcd replace-ca-now --confirm {signer_name} --follow"
    return run(command, why, on=signer_name)


def if_stolen(holder: str, signer_name: str) -> Remedy:
    return when(Case.STOLEN, [holder], replace_root(signer_name, "to replace the root at once"))


WITHOUT_DATA = '"No running member has any data" in docs/reference-recovery.md'
EMPTY_CLUSTER = f"If the mesh had a cluster before, bring its data back as in {WITHOUT_DATA}"
PATRONI_STEPS = 'If you have set up Patroni by hand, follow "Patroni" in docs/applications.md'
BEFORE_A_RESET = f"{PATRONI_STEPS} first"
"""A reset cannot protect a prefix, because the newer values are lost."""
ABOUT_PATRONI = (
    'follow "Patroni" in docs/applications.md for any Patroni that you have set up by hand'
)
"""The same caution, as a step before the command."""
