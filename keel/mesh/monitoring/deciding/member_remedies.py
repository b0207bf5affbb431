"""The remedies for this node and for silent members.

keel.mesh.monitoring.deciding.disaster_remedies selects them, and states their invariants. Pure.
"""

from collections.abc import Collection, Sequence

from keel.mesh.etcdstate.remedies import add_key, switch_off
from keel.mesh.invite.fallback import public, reachable
from keel.mesh.membership import commands
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.succession import has_left
from keel.mesh.monitoring.deciding import path_warnings, silent_members
from keel.mesh.monitoring.deciding.mesh_report import MeshReport
from keel.mesh.monitoring.deciding.situation import Situation
from keel.mesh.monitoring.problems.catalog import entry_of
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.reach.usable_endpoints import published_endpoints
from keel.results.remedy import Case, Place, Remedy, in_short, run, when
from keel.values.types import SigningKey

TEND = "keel mesh etcd tend"
LEAVE = "keel mesh leave"
FINISH = "to finish the replacement"
FURTHER_STEPS = "and follow the steps that it prints"
DO_NOT_SPLIT = "make sure that no member is running out of reach, because that would split the mesh"

# --- steps that several remedies share


def replace_members(seen: Situation, keys: Collection[SigningKey], why: str = "") -> Remedy:
    """Advise `keel mesh replace` for these members, on the survivor that is best able to run it.

    The command may print further steps for the operator. It may ask for a recovery key that the
    mesh lacks, or for a path to another survivor, because a new signer must hear from most members.
    """
    member = seen.replacer(keys)
    lacks_keys = seen.lacks_signer_keys(keys)
    lacks_path = member and seen.etcd.signer_key in keys and seen.is_apart(member, keys)
    if lacks_keys or lacks_path or not (member and seen.may_remove(member, keys)):
        why = FURTHER_STEPS
    command = commands.replace(seen.node.view, keys)
    return run(command, why, on=seen.place_of(member) if member else Place.ANOTHER)


def replace_if_lost(seen: Situation, also: Collection[SigningKey] = ()) -> Remedy:
    """Name all members that are down in one command, because a reset needs them all."""
    lost = {*also, *(report.member.key for report in seen.down())}
    if not lost:
        return Remedy()
    why = FINISH if all(map(seen.successor, lost)) else ""
    # The members that seem down may instead have replaced this node, or others may run beside them.
    caution = DO_NOT_SPLIT if seen.are_most_down() or _may_be_outdated(seen) else ""
    replacement = replace_members(seen, lost | seen.removed_voters(), why)
    return when(Case.LOST, seen.names(lost), caution, replacement)


def replace_if_keys_are_old(seen: Situation) -> Remedy:
    name, keys = seen.node.name, [seen.node.key]
    is_only_member = len(seen.node.view.members) == 1
    invite = run("keel mesh invite", "to add another member") if is_only_member else ""
    return when(Case.OLD_KEY, [name], invite, switch_off(name), replace_members(seen, keys))


def remove_member(seen: Situation, member: Member) -> Remedy:
    """Advise the removal on a member that has the right to remove `member`, or else with the key.

    On any other node, a plain `keel mesh remove` would only disconnect `member` from that node.
    """
    node, key = seen.node, member.key
    remover, is_signer = seen.remover(member), key == seen.etcd.signer_key
    if remover and not is_signer:
        return run(commands.remove(node.view, key), on=seen.place_of(remover))
    command = commands.remove(node.view, key, commands.KEY_OPTION, confirm=is_signer)
    place = Place.ANOTHER if key == node.key else Place.HERE
    return Remedy.of(add_key(node), run(command, on=seen.place_of(remover) if remover else place))


def rejoin(inviter: str, member: str = Place.HERE) -> Remedy:
    return Remedy.of(run("keel mesh invite", on=inviter), run("keel mesh join", on=member))


def _rejoin_if_outdated(silent: Sequence[str] = ()) -> Remedy:
    """Advise this node to join again if another member has a different list of members.

    The join brings this node back, whatever it has missed, or reports that it was removed. Callers
    put this advice before a replacement, which may reset etcd, because a member that this node does
    not know may have newer data.
    """
    other, inviter = (silent[0], silent[0]) if len(silent) == 1 else (Place.ANOTHER, Place.THAT)
    cases = Remedy.of(
        when(Case.UNLISTED, [other], rejoin(inviter)),
        when(Case.UNKNOWN, [Place.ANOTHER], rejoin(Place.THAT)),
    )
    return in_short(
        "if `keel mesh status --long` on another member shows a different list of members, this"
        " node may have been removed while it was offline. In that case, run `keel mesh invite` on"
        " that member, and `keel mesh join` on this node",
        cases,
    )


def with_old_key_last(seen: Situation, remedy: Remedy) -> Remedy:
    """Append the advice for a restored disk if a member has not been heard since the boot.

    A backup may have a WireGuard key that this node replaced later. Only a member that has joined
    through this node may respond to that key, and only for a while.
    """
    has_heard = all(one.silent_seconds is not None for one in seen.mesh.members)
    if seen.warning.code not in (Code.ALL_SILENT, Code.SITE_CUT_OFF) or has_heard:
        return remedy
    if seen.is_removed() or seen.has_no_network():
        return remedy
    manual = (
        "if a copy of this machine is running, shut down the copy. If this node was restored from a"
        ' backup, see "Backing up a member\'s files" in docs/backup.md'
    )
    return Remedy.of(remedy, in_short(manual, replace_if_keys_are_old(seen)))


def _if_all_behind_nat(mesh: MeshReport) -> Remedy:
    """Advise adding a public machine if all members are behind NAT.

    Such members keep a path until it breaks once, and then cannot find each other again.
    """
    elsewhere = [one.member.display for one in mesh.members if public(filter(None, [one.heard_at]))]
    if not elsewhere or any(public(member.endpoints) for member in mesh.node.view.members):
        return Remedy()
    add_relay = Remedy.of(run("keel mesh invite"), run("keel mesh join", on=None))
    return when(Case.RUNNING, [Place.ANOTHER], "add a machine with a public address", add_relay)


def if_moved(mesh: MeshReport) -> Remedy:
    """Advise what to do if a public machine has a new address.

    If there are several such machines, only the operator knows which of them has moved.
    """
    name = path_warnings.only_way_in(mesh)
    sync = run(f"keel mesh sync --at {name or 'NAME'}=ADDRESS:PORT", on=Place.EVERY_OTHER)
    return when(Case.MOVED, [name or Place.REACHABLE], sync)


def _if_this_node_moved(seen: Situation) -> Remedy:
    """This node cannot tell its new address to a member behind NAT."""
    name, members = seen.node.name, seen.node.view.members
    public_members = reachable(members)
    if seen.node.me not in public_members or len(public_members) == len(members):
        return Remedy()
    if path_warnings.only_way_in(seen.mesh) is None:  # `if_moved` covers every public member.
        return Remedy()
    sync = run(f"keel mesh sync --at {name}=ADDRESS:PORT", on=Place.EVERY_OTHER)
    return when(Case.MOVED, [name], sync)


# --- this node


def leave(seen: Situation) -> Remedy:
    return seen.mesh.removed.advice if seen.mesh.removed else Remedy()


def repair_own_network(seen: Situation) -> Remedy:
    repair = run("keel mesh up", "to repair this node's WireGuard interface")
    own_key = "restore this node's own /var/lib/keel/mesh/wireguard.key"
    again = "then run `keel mesh status` again"
    return Remedy.of(own_key if seen.node.wireguard_key_owner else "", repair, again)


def sync_first(seen: Situation) -> Remedy:
    """A repair that is chosen from an outdated list of members may be the wrong one."""
    return Remedy.of(
        silent_members.first_checks(seen.mesh, seen.down()) if seen.down() else "",
        f"fix the warning {Code.SYNC_FAILED} before any other repair",
        run("keel mesh sync", "to update this node's list of members"),
        "then run `keel mesh status` again",
    )


def likely_own_network(seen: Situation) -> str:
    if site := seen.silent_site():
        return entry_of(site).remedy
    return (
        "run `keel mesh doctor` to check this node's own network. Then run `keel mesh status` on"
        " another member"
    )


def fix_earlier_findings(_: Situation) -> Remedy:
    return Remedy.of("fix the findings above first, then run `keel mesh doctor` again")


def repair_disk(_: Situation) -> Remedy:
    return Remedy.of("repair this node's disk first, as `keel mesh status` says for disk-unusable")


def check_udp(seen: Situation) -> Remedy:
    return Remedy.of(
        "run `keel mesh status` on another member. If the other members are running, check whether"
        f" this node's router or provider blocks UDP. {path_warnings.needs(seen.mesh)}",
        if_moved(seen.mesh),
    )


def restore_own_key(seen: Situation) -> Remedy:
    return Remedy.of(
        "restore this node's own /var/lib/keel/mesh/wireguard.key, then run `keel mesh up`. If that"
        f" key is lost, {remove_member(seen, seen.subject())}. Then run `keel mesh leave` on"
        " this node, and join again"
    )


def join_with_new_keys(seen: Situation) -> Remedy:
    name = seen.warning.subject
    return Remedy.of(
        f"{remove_member(seen, seen.subject())}. Then run `keel mesh leave` on {name}, and"
        f" join {name} again, which creates new keys"
    )


def ask_if_forgotten(seen: Situation) -> Remedy:
    """Advise a node to which no member responds. It may have been removed while it was offline."""
    return Remedy.of(
        f"check this node's network first: {path_warnings.needs(seen.mesh)}",
        _rejoin_if_outdated(),
        if_moved(seen.mesh),
        _if_this_node_moved(seen),
        _if_all_behind_nat(seen.mesh),
        replace_if_lost(seen),
    )


# --- silent members


def check_path(seen: Situation) -> Remedy:
    return Remedy.of(silent_members.checks_for_no_answer(seen.concerned()[0], seen.now))


def examine_there(seen: Situation) -> Remedy:
    """Advise the doctor on a member whose packets arrive, but which does not respond.

    WireGuard replies to the source of those packets. That path may be broken while another endpoint
    of the member works.
    """
    (report,) = seen.concerned()
    name = report.member.display
    current = report.peer.endpoint if report.peer else None
    others = [at for at in published_endpoints(seen.node, report.member) if at != current]
    return Remedy.of(
        f"run `keel mesh doctor` on {name}. If that shows no cause, check the routers and firewalls"
        " between the two machines",
        f"to try another endpoint, run `keel mesh sync --at {name}={others[0]}`" if others else "",
    )


def look_there(seen: Situation) -> Remedy:
    name = seen.reached_by_others()[0].member.display
    return Remedy.of(f"run `keel mesh status` on {name}, which is probably running")


def reconnect(seen: Situation) -> Remedy:
    """Advise a member that has lost its relay to join again through a new relay.

    The members that stay silent after that join are dead, and are replaced together.
    """
    name = next(one.member.display for one in seen.concerned() if one in seen.stranded())
    relay = seen.new_relay()
    return Remedy.of(
        when(
            Case.RUNNING, [name], rejoin(seen.place_of(relay) if relay else Place.REACHABLE, name)
        ),
        replace_if_lost(seen, [report.member.key for report in seen.stranded()]),
    )


def replace_removed_relay(seen: Situation) -> Remedy:
    """The roster does not say whether the relay was removed as stolen."""
    view, relays = seen.node.view, seen.lost_relays()
    names = join_names(report.member.display for report in seen.stranded())
    steps = []
    removed = [key for key in sorted(relays) if not has_left(seen.node.roster, view, key)]
    for key in removed if view.recovery_key else ():
        command = commands.remove(view, key, ("--stolen", *commands.KEY_OPTION), confirm=True)
        steps.append(when(Case.STOLEN, seen.names([key]), run(command, on=Place.EVERY_OTHER)))
    return Remedy.of(
        f"do not replace {names}, which may be running" if view.recovery_key else "",
        *steps,
        # The relay's successor may be among the members that are down.
        start_or_replace(seen)
        if seen.down()
        else replace_members(seen, relays, "to add a new relay"),
    )


def bring_relay_back(seen: Situation) -> Remedy:
    names = join_names(one.member.display for one in seen.concerned() if one in seen.stranded())
    relays = seen.names([key for key in seen.lost_relays() if seen.node.view.by_key(key)])
    return Remedy.of(
        f"do not replace {names}, which may be running",
        f"bring {join_names(relays)} back online",
        _rejoin_if_outdated() if seen.warning.code == Code.ALL_SILENT else "",
        replace_if_lost(seen),
    )


def start_or_replace(seen: Situation) -> Remedy:
    """Advise checking the members that are down, and replacing them if they are lost."""
    rare = _rejoin_if_outdated(seen.long_silent()) if _may_be_outdated(seen) else Remedy()
    return Remedy.of(_bring_back(seen), rare, replace_if_lost(seen))


def _bring_back(seen: Situation) -> Remedy:
    is_rotation = seen.warning.code == Code.ROTATION_WAITS  # It can wait for a running member too.
    return Remedy.of(
        "run `keel mesh etcd rotate-ca` to see the reason" if is_rotation else "",
        _first_checks(seen),
        if_moved(seen.mesh) if seen.is_alone() else "",
    )


def _may_be_outdated(seen: Situation) -> bool:
    """Whether the silent members may have removed this node while it was offline.

    Nodes that were removed together still reach each other, so only two signs remain. Usually their
    etcd has no leader. If they were most voters of a cluster that a reset has replaced, they do
    elect a leader, and the only sign is a member from which no packet has arrived since the boot.
    """
    is_unheard = any(one.silent_seconds is None for one in seen.down())
    return bool(seen.long_silent()) and (is_unheard or not seen.etcd.known.leader)


def _first_checks(seen: Situation) -> str:
    site = seen.silent_site()
    return entry_of(site).remedy if site else silent_members.first_checks(seen.mesh, seen.down())


def likely_outage(seen: Situation) -> str:
    """If several members fall silent at once, a link has failed more often than the machines."""
    if site := seen.silent_site():
        return entry_of(site).remedy
    return silent_members.OWN_NETWORK_FIRST if seen.mesh.cut_off and not seen.cut_off() else ""


def likely_loss(seen: Situation) -> str:
    """The replacement has a caution in place of the rare case that this node was removed."""
    without_rare = Remedy.of(_bring_back(seen), replace_if_lost(seen))
    return likely_outage(seen) or (str(without_rare) if _may_be_outdated(seen) else "")


def repair_name(seen: Situation) -> Remedy:
    """A record of dynamic DNS also expires if its machine is dead."""
    name = seen.warning.subject
    moved = when(Case.MOVED, [name], run(f"keel mesh sync --at {name}=ADDRESS:PORT"))
    return Remedy.of(likely_name(seen), moved, replace_if_lost(seen))


def likely_name(seen: Situation) -> str:
    """Return the advice for the likely causes of a host name that does not resolve."""
    name = seen.warning.subject
    return (
        f"check this node's name server, and that {name} is running and updates its DNS record."
        " Then run `keel mesh resolve` to repeat the lookup"
    )


def choose_namesake(seen: Situation) -> Remedy:
    """Only the member that ran `keel mesh replace` knows why two members have one name."""
    old, *_, new = seen.namesakes()
    finish = replace_members(seen, [old.key], FINISH)
    return Remedy.of(
        when(Case.UNWANTED, [old.display], f"switch {old.display} off", finish),
        when(Case.UNWANTED, [new.display], _leave(seen, new)),
        "otherwise refer to these two members by address in commands. To rename a member, change"
        " node.name in its spec before it joins again",
    )


def _leave(seen: Situation, member: Member) -> Remedy:
    """The signer cannot leave until another member signs."""
    place = seen.place_of(member)
    heir = seen.replacer([member.key]) if member.key == seen.etcd.signer_key else None
    move = run(f"keel mesh etcd signer move {heir.display}", on=place) if heir else ""
    return Remedy.of(move, run(LEAVE, on=place))


def remove_or_unblock(seen: Situation) -> Remedy:
    name = seen.warning.subject
    return Remedy.of(
        when(Case.UNWANTED, [name], remove_member(seen, seen.subject())),
        when(Case.WANTED, [name], run(f"keel mesh unblock {name}")),
    )
