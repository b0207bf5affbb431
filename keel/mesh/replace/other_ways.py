"""The refusals of `keel mesh replace` that send the operator another way. Pure.

Each names that way as data (keel.results.remedy). The refusals that `replace` shares with a reset
are in keel.mesh.etcd.cluster.reset_checks.
"""

from collections.abc import Collection, Iterable, Sequence

from msgspec import Struct

from keel.mesh.etcd.cluster import reset_checks
from keel.mesh.etcdstate.remedies import EMPTY_CLUSTER, add_key, switch_off, with_key
from keel.mesh.etcdstate.signer import revive_or_replace
from keel.mesh.invite.fallback import public
from keel.mesh.membership import commands, succession
from keel.mesh.membership.members import Member, View, join_names, list_names
from keel.mesh.node.snapshot import Node
from keel.results import rule_names
from keel.results.errors import Refused
from keel.results.remedy import Case, Place, Remedy, run, when
from keel.values.record_types import replace
from keel.values.types import SigningKey


class Retry(Struct, frozen=True, kw_only=True):
    """The refused command, in a form that has the same meaning on every member.

    It has no local paths. It has no --yes either, because the next plan may differ.
    """

    view: View
    dead: tuple[SigningKey, ...]
    has_key: bool
    has_export: bool

    def command(self, also: Iterable[Member] = ()) -> str:
        key = commands.KEY_OPTION if self.has_key else ()
        source = ("--from", "PATH") if self.has_export else ()
        dead = (*self.dead, *(member.key for member in also))
        return commands.replace(self.view, dead, (*key, *source))


# --- the command names the wrong machine


def names_this_node(node: Node, retry: Retry) -> Refused:
    """On a new machine, the operator has probably meant the earlier machine of that name."""
    meant = (*retry.dead, *succession.of(node.view, node.key).predecessors[-1:])
    others = tuple(dict.fromkeys(key for key in meant if key != node.key))
    return Refused(
        "replace-self",
        f"this node is {node.name}, and cannot replace itself",
        Remedy.of(
            _if_lost(node, replace(retry, dead=others)) if others else "name only dead members",
            when(Case.UNWANTED, [node.name], run("keel mesh leave", "to retire this machine")),
        ),
    )


def names_several(refusal: Refused, node: Node, retry: Retry, names: Collection[str]) -> Refused:
    """Offer each machine that has an ambiguous name, except this node."""
    ways = [
        _if_lost(node, replace(retry, dead=(member.key,)))
        for member in node.view.members
        if member.name in names and member.key != node.key and not node.view.has_own_name(member)
    ]
    return Refused(refusal.rule, refusal.summary(), Remedy.of(*ways) or refusal.advice)


def names_living(refusal: Refused, node: Node, retry: Retry, signer: SigningKey | None) -> Refused:
    """Reword `replace-answers` if another machine has, or had, the name of a named member."""
    for member in filter(None, map(node.view.by_key, retry.dead)):
        place = succession.of(node.view, member.key)
        if new := next((one for one in place.successors if one.key not in retry.dead), None):
            old = member.display
            return Refused(
                refusal.rule,
                f"{refusal.summary()}. The new machine has already joined as {new.display}",
                Remedy.of(
                    when(
                        Case.UNWANTED,
                        [new.display],
                        "switch the new machine off",
                        removal(node, new),
                    ),
                    when(Case.UNWANTED, [old], "switch the old machine off", run(retry.command())),
                ),
            )
        if signer and signer in place.predecessors and signer in node.view.removed:
            meant = tuple(signer if key == member.key else key for key in retry.dead)
            return Refused(
                refusal.rule,
                f"{refusal.summary()}. The name now belongs to a new machine, not to the removed"
                " signer",
                _if_lost(node, replace(retry, dead=meant), "to replace the removed signer"),
            )
    return refusal


def removal(node: Node, member: Member, why: str = "") -> Remedy:
    """Remove a new machine. Its inviter needs no recovery key, and no member removes itself."""
    view = node.view
    if member.remover and (inviter := view.by_key(member.remover)):
        return run(commands.remove(view, member.key, ()), why, on=inviter.display)
    place = Place.ANOTHER if member.key == node.key else node.name
    command = commands.remove(view, member.key, commands.KEY_OPTION)
    return Remedy.of(add_key(node), run(command, why, on=place))


def _if_lost(node: Node, retry: Retry, why: str = "") -> Remedy:
    return when(Case.LOST, map(node.name_of, retry.dead), run(retry.command(), why))


# --- more members are silent than the command names


def without_quorum(retry: Retry, offline: Sequence[Member]) -> Refused:
    return Refused(
        rule_names.RESET_SILENT,
        f"etcd has no quorum, and {list_names(offline)} did not respond either",
        _revive_or_name(retry, offline),
    )


def too_few(retry: Retry, offline: Sequence[Member]) -> Refused:
    return Refused(
        rule_names.REPLACE_TOO_FEW,
        "a new signer needs to hear from more than half of the other members that can run etcd",
        _revive_or_name(retry, offline),
    )


def _revive_or_name(retry: Retry, offline: Sequence[Member]) -> Remedy:
    names = [member.display for member in offline]
    # A machine with only IPv6 looks like a public server, even behind a router's firewall.
    moved = (
        f"if {one.display} is running with a new IPv6 prefix, run"
        f" `keel mesh sync --at {one.display}=[ADDRESS]:PORT` on this node"
        for one in offline
        if {endpoint.host.version for endpoint in public(one.endpoints)} == {6}
    )
    if_lost = when(Case.LOST, names, run(retry.command(offline)))
    online = f"bring {join_names(names)} online"
    return Remedy.of(online, reset_checks.CHECK_RUNNING, *moved, if_lost)


def silent_signer(node: Node, signer: Member) -> Refused:
    return Refused(
        "replace-no-signer",
        f"these members have already been replaced, but the signer {signer.display} does not"
        " respond",
        revive_or_replace(node.view, signer),
    )


# --- this node cannot repair etcd or the signer


def without_data(retry: Retry, voter: Member) -> Refused:
    return Refused(
        "replace-not-in-cluster",
        "etcd has no leader, and this node has none of its data",
        run(retry.command(), on=voter.display),
    )


def without_certificate(retry: Retry, able: Member) -> Refused:
    return Refused(
        "replace-not-in-cluster",
        "the signer is dead, and this node does not run etcd",
        run(retry.command(), on=able.display),
    )


def without_any_certificate(retry: Retry, capable: str, offline: Iterable[Member]) -> Refused:
    """`capable` is a member that responds and can run etcd, or is empty."""
    form = run("keel mesh etcd form", "to create a new cluster", on=capable or None)
    remedy = Remedy.of("" if capable else "add a machine that can run etcd", form, EMPTY_CLUSTER)
    if names := sorted(member.display for member in offline):
        remedy = Remedy.of(
            f"bring {join_names(names)} online",
            *(when(Case.RUNNING, [name], run(retry.command(), on=name)) for name in names),
            when(Case.LOST, names, remedy),
        )
    return Refused(
        "replace-no-signer",
        "the signer is dead, and no member that responds has a certificate for etcd",
        remedy,
    )


def without_signer_files(node: Node, retry: Retry, signer: str) -> Refused:
    problem = f"{signer} is the signer, and this node has no copy of its keys"
    return Refused("replace-no-signer", problem, _with_key(node, retry))


def without_own_key(node: Node, retry: Retry, survivors: Collection[Member]) -> Refused:
    """For a signer that has lost the root's key, in a mesh with a recovery key."""
    name = node.name
    problem = f"{name} is the signer, but the root's key is not installed there"
    if not retry.has_key:
        return Refused(rule_names.NOT_THE_SIGNER, problem, _with_key(node, retry))
    with_me = replace(retry, dead=(*retry.dead, node.key))
    elsewhere = Remedy.of(
        "" if survivors else run("keel mesh invite", "to add another member"),
        switch_off(name),
        run(with_me.command(), on=Place.ANOTHER),
    )
    return Refused(
        rule_names.NOT_THE_SIGNER,
        f"{problem}, and no reachable member has a copy of that key",
        Remedy.of(
            "restore /var/lib/keel/etcd/roots from the newest backup, and run this command again",
            when(Case.OLD_KEY, [name], elsewhere),
        ),
    )


def with_unusable_export(refusal: Refused, node: Node, retry: Retry) -> Refused:
    """The operator may have no other copy, and then needs the way that works without one."""
    remedy = _with_key(node, replace(retry, has_export=False))
    return Refused(refusal.rule, refusal.summary(), remedy)


def _with_key(node: Node, retry: Retry) -> Remedy:
    again = run(replace(retry, has_key=True).command(), "with the mesh's recovery key as FILE")
    return with_key(node, again, retry.dead)


# --- this node may not remove a member


def without_right(node: Node, retry: Retry, foreign: Sequence[Member]) -> Refused:
    """`foreign` are the dead members that this node may not remove."""
    problem = f"this node has no right to remove {list_names(foreign)} from the mesh"
    return Refused("replace-no-right", problem, _with_key(node, retry))
