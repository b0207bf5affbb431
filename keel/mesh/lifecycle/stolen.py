"""`keel mesh remove --stolen`: locks a member out at once, whatever that costs.

An ordinary removal protects the quorum and the paths between the members. The stolen machine may be
needed for both, so this removal protects neither, and names the commands that repair them.

Invariants:
* (T1) The removal is stored at once, and is no pending network change. So nothing undoes it. If the
  command is killed, the next sync drops the peer and passes the removal on.
* The stolen member cannot prevent the removal, and can delay it by LAST_CALL_SECONDS at most.
* A member that is already removed gets no second removal, because that record would make the
  thief's admissions since the first removal count (keel.mesh.membership.resolver).
* The next commands name the stolen member with digits of its key, because its successor gets the
  same name. While that successor is new, the plain name is refused.
* (T2) A member that has received the removal sends the operator back to the member that made it.
  Replacements on two members would add two successors.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

from keel.mesh.channel import broadcast
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.cluster import member_removal, quorum_policy
from keel.mesh.etcdstate import exposed_root, signer
from keel.mesh.etcdstate.remedies import with_key
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.invite_state import LIFE
from keel.mesh.lifecycle import removal_policy, remove
from keel.mesh.lifecycle.remove import Removed
from keel.mesh.membership import commands, dsse, record_builder, succession
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.records import KeyRemoval, RecoveryKey
from keel.mesh.node import removed, store, units
from keel.mesh.node.store import Node
from keel.mesh.reach import last_paths
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import DiskTrouble, Refused, after_change
from keel.results.outcome import Done, Plan, Waiting
from keel.results.remedy import Case, NextCommand, Place, Remedy, run, when
from keel.spec.model import Spec
from keel.values.types import SigningKey

LAST_CALL_SECONDS = 3.0
"""The time for sending the removal through a stolen relay, before its peer is dropped."""


def without_key(node: Node, text: str) -> Refused:
    """Return the error for --stolen without --key."""
    removal = run(removal_policy.stolen_command(text), removal_policy.WITH_KEY)
    stolen = succession.find(node.roster, node.view, text)
    return Refused(
        "stolen-needs-key",
        "--stolen needs the recovery key",
        with_key(node, removal, [stolen] if stolen else [], is_theft=True),
    )


def remove_stolen(
    host: Host, spec: Spec, text: str, recovery: SigningPair, *, key_file: Path, typed: str | None
) -> Done[Removed]:
    """Remove the member that `text` names. Running this again sends the removal again."""
    node = store.require(host)
    removed.refuse_removed(host, node)
    subject = _find(host, node, text)
    name, is_member = node.name_of(subject), subject not in node.view.removed
    dependents = remove.reached_through(host, spec, node, subject) if is_member else ()
    if is_member and not host.dry_run:
        host.console.say(
            f"warning: the removal of {name} is never undone, {_at_any_cost(dependents)}"
        )
        if typed != text:
            removal_policy.require_typed_name(name, typed)
    host.begin(_plan(node, subject, dependents))
    try:
        records = _lock_out(host, spec, subject, recovery, dependents)
    except DiskTrouble as trouble:
        why = "to protect the other members in the meantime"
        trouble.advice = Remedy.of(
            trouble.remedy(),
            f"until then, {name} may still have access through this node",
            run(removal_policy.stolen_command(text), why, on=Place.ANOTHER),
        )
        raise
    if is_member:
        host.console.say(f"Disconnected this node from {name} permanently.")
    with after_change():
        node = store.require(host)
        told = _tell(host, node, records)
        untold = [one for one in node.view.members if one.key != node.key and one not in told]
        result = Removed(
            name=name,
            address=node.roster.founding.address_of(subject),
            counts=True,
            told=tuple(sorted(member.display for member in told)),
            not_told=tuple(sorted(member.display for member in untold)),
            enforced=_enforce(host, node, subject, told, is_new=is_member),
            begun_on=_begun_on(node, subject),
            next_commands=tuple(_next_commands(State(host), subject, untold, key_file)),
            exposed=tuple(_exposed(State(host), subject)),
        )
    return Done(value=result, changed=(f"member/{name} removed",) if is_member else ())


def _find(host: Host, node: Node, text: str) -> SigningKey:
    """Return the key of the stolen member, which may be removed already."""
    key = succession.find(node.roster, node.view, text)
    member = node.view.by_key(key)
    if member is None:
        return key
    if member.key == node.key:
        raise Refused(
            "remove-self",
            f"cannot remove {member.display}: {member.display} is this node",
            "check the name. If this machine was stolen, the thief can now read the recovery key."
            ' See "A stolen recovery key" in SECURITY.md',
        )
    line = succession.of(node.view, key)
    is_new = host.clock.now() - member.admission.time < LIFE
    # The name could mean the stolen member or its successor.
    if line.predecessors and text == line.name and is_new:
        old, new = succession.of(node.view, line.predecessors[-1]).exact_name, line.exact_name
        raise Refused(
            rule_names.MEMBER_AMBIGUOUS,
            f"the old {text} ({old}) is already removed, and a new {text} ({new}) has just joined",
            Remedy.of(removal_policy.if_stolen(old), removal_policy.if_stolen(new)),
        )
    return member.key


def _at_any_cost(dependents: Sequence[Member]) -> str:
    cut_off = join_names(member.display for member in dependents) or "other members"
    return f"even if that cuts off {cut_off} or costs etcd its quorum"


def _plan(node: Node, subject: SigningKey, dependents: Sequence[Member]) -> Plan:
    name, is_member = node.name_of(subject), subject not in node.view.removed
    sign = f"remove {name} from the mesh at once. The removal is never undone"
    accept = f"disconnect {name}, {_at_any_cost(dependents)}"
    leave_etcd = f"remove {name} from etcd and revoke its certificates, as soon as that is possible"
    return Plan.of(
        (is_member, "sign-removal", name, sign),
        (is_member, "accept-outage", name, accept),
        (True, removal_policy.TELL, name, "send the removal to the other members"),
        (node.was_capable(subject), "etcd-member", name, leave_etcd),
    )


def _lock_out(
    host: Host, spec: Spec, subject: SigningKey, recovery: SigningPair, dependents: Sequence[Member]
) -> tuple[bytes, ...]:
    """Store the removal and drop the peer (T1). Return the records to send."""
    with store.locked_node(host) as node:
        # A second removal would make the thief's later admissions count.
        if subject not in node.view.removed:
            own, now = node.identity.signing, host.clock.now()
            signed = record_builder.new_key_removal(node.roster, own, recovery, subject, now=now)
            last_paths.note_relay(host, subject, dependents)
            node, _ = store.merge_locked(host, node, (dsse.encode(signed),))
    if subject not in node.view.removed:
        raise Refused(
            "stolen-not-removed",
            f"the removal of {node.name_of(subject)} does not count, because the recovery key has"
            " just been replaced, or because the mesh has too many such removals",
            "test your key with `keel mesh recovery-key --check FILE`, and see SECURITY.md",
        )
    records = tuple(node.roster.raws[record] for record in node.view.removed[subject])
    try:
        # A relay can neither read nor change this message. No answer is expected, because the
        # receiver drops the relay's peer first.
        broadcast.push_records(host, node, dependents, records, timeout_seconds=LAST_CALL_SECONDS)
    finally:
        with store.locked_node(host) as node:
            tunnel.update_peers(host, spec, node)
    if subject in node.suspended:  # An ordinary removal of the member is pending, and now needless.
        commit_confirm.undo(host, spec)
    return records


def _tell(host: Host, node: Node, records: tuple[bytes, ...]) -> list[Member]:
    """Return the members on which the removal now counts."""
    others = store.others(node)
    reached, _ = broadcast.push_records(host, node, others, records)
    return [one for one in others if one.display in reached]


def _enforce(
    host: Host, node: Node, subject: SigningKey, told: Sequence[Member], *, is_new: bool
) -> member_removal.Enforced:
    """Apply the removal to etcd. Waiting without a quorum would only delay the next commands."""
    name, listed = node.name_of(subject), set(member_removal.recorded(State(host, node)))
    if node.roster.founding.address_of(subject) in listed:
        responding = listed & {node.address, *(member.address for member in told)}
        if not is_majority(len(responding), of=len(listed)):
            units.trigger_tend(host)
            why = f"this node reaches only {len(responding)} of etcd's {len(listed)} members"
            wait = Waiting(what=quorum_policy.removal_of(name), waiting_for="a quorum", why=why)
            return member_removal.Enforced(waiting=(wait,))
        if is_new:
            daily.before_change(host)
    return member_removal.finish_removal(host, node, subject, name)


def _begun_on(node: Node, subject: SigningKey) -> str:
    """Return the other member on which the operator has made the removal, or "" (T2)."""
    bodies = (node.roster.entries[record].body for record in node.view.removed[subject])
    authors = {body.ed25519 for body in bodies if isinstance(body, KeyRemoval)}
    if node.key in authors:
        return ""
    return min((one.display for one in node.view.members if one.key in authors), default="")


def _next_commands(
    state: State, subject: SigningKey, untold: Sequence[Member], key_file: Path
) -> Iterator[NextCommand]:
    """Yield what is left to do, from the other members to the successor and a new root."""
    node = state.node
    line = succession.of(node.view, subject)
    name = line.name
    # The successor gets the same name, so digits of the key tell the two apart.
    exact = f"{name}~{subject[:4]}" if line.exact_name == name else line.exact_name
    authors = {node.roster.entries[record].signer for record in node.view.removed[subject]}
    for other in sorted(untold, key=lambda member: member.display):
        if other.key not in authors:
            yield from _lock_out_on(other, name, exact).commands
    begun_on = _begun_on(node, subject)
    repairs_on = begun_on or node.name
    signer_is_lost = signer.lost(state) is not None
    is_listed = node.roster.founding.address_of(subject) in member_removal.recorded(state)
    if signer_is_lost or is_listed or not line.successors:
        key_option = commands.KEY_OPTION if begun_on else ("--key", str(key_file))
        yield NextCommand(
            on=repairs_on,
            command=commands.repeat_replace((exact,), key_option),
            why=f"to repair the mesh and add a new {name}. Follow the steps that it prints",
        )
    if exposed_root.had_key(state, subject):
        current = signer.signer_member(state)
        on = current.display if current else repairs_on  # `replace` makes that member the signer.
        why = f"before you move the signer, because the old {name} has the root's key"
        yield from exposed_root.replace_root(on, why).commands


def _exposed(state: State, subject: SigningKey) -> Iterator[str]:
    """Yield what the removal does not take from the thief. The member's spec is unknown here."""
    roster, name = state.node.roster, state.node.name_of(subject)
    yield "etcd's data. Change every secret that was stored in etcd"
    yield "the URLs in every member's monitor.channels, which any member can read. Replace them"
    yield f"the heartbeat's URL and the commands in the spec of {name}. Replace their secrets"
    yield (
        f"the credentials with which {name} copied snapshots or database backups. Revoke them,"
        " because the thief may read or delete the backups"
    )
    yield f"the passwords and SSH keys of other programs on {name}. Change them"
    if exposed_root.had_key(state, subject):
        yield "the key of etcd's root certificate, until you have run `replace-ca-now`"
    keys = [record for record in roster.bodies(RecoveryKey) if record.ed25519 == subject]
    if state.node.view.recovery_key in keys:
        yield (
            f"the recovery key, if its file was still on {name}. In that case, run `keel mesh"
            " recovery-key NEW --replace --key FILE`"
        )
    if subject == roster.founding.genesis.ed25519 or any(not key.handed_over for key in keys):
        yield (
            "the means to sign a rival recovery key, which cancels this removal if a member accepts"
            " it. If `keel mesh recovery-key --check FILE` ever rejects your key, make a new mesh"
        )


def _lock_out_on(other: Member, name: str, exact: str) -> Remedy:
    there = other.display
    why = f"to lock {name} out there too, if not done yet. First copy the recovery key to {there}"
    return when(Case.RUNNING, (there,), run(removal_policy.stolen_command(exact), why, on=there))
