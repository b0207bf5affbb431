"""What a person can judge and keel cannot: the conditions of a hint, and the machines it means."""

from keel.mesh.etcdstate.signer import verified_signer
from keel.mesh.etcdstate.state import State
from keel.results.remedy import Case, Place
from tests.simulation.hints import EACH_MEMBER


class Knowledge:
    """The operator's knowledge, for reading a hint that the machine `source` has printed."""

    def __init__(self, site, vault, source):
        self._site = site
        self._vault = vault
        self._source = source

    def applies(self, advice):
        return all(
            self.those(condition.kind, name)
            for condition in advice.only_if
            for name in condition.members or [Place.HERE]
        )

    def those(self, case, name):
        """Return the machines that the name can mean, and of which the case is true."""
        return [machine for machine in self._candidates(name) if self._is_true(case, machine)]

    def subject_of(self, advice):
        """Return the machine for which the last condition holds."""
        condition = advice.only_if[-1]
        return self.those(condition.kind, condition.members[0])[0]

    def machines_for(self, advice):
        """Return the machines on which to type the command. Some of them may be off."""
        if advice.places == (Place.THAT,):
            return [self.subject_of(advice)]
        if advice.places == (Place.EVERY_OTHER,) and advice.only_if:
            site, moved = self._site, self.subject_of(advice)
            others = (machine for machine in site.running_members() if machine != moved)
            return [m for m in others if site.node_of(m).view.by_key(site.node_of(moved).key)]
        machines = []
        for place in advice.places:
            is_for_all = place in (Place.EVERY_OTHER, EACH_MEMBER)
            machines += self._candidates(place)[: None if is_for_all else 1]
        return machines

    def _candidates(self, place):
        site, source = self._site, self._source
        if " " not in place:
            return [site.machine_called(place, on=source)]
        members = site.public_first(site.running_members())
        others = [machine for machine in members if machine != source]
        voters = list(filter(site.writes.votes, members))
        return {
            Place.HERE: [source],
            Place.ANOTHER: others,
            Place.EVERY_OTHER: others,
            EACH_MEMBER: members,
            Place.REACHABLE: list(filter(site.is_public, members)),
            Place.ETCD_MEMBER: voters or list(filter(site.may_vote, members)),
            Place.SIGNER: site.signers() or [None],
            Place.WITH_DATA: list(filter(site.writes.has_newest_data, members))
            or list(filter(site.writes.has_data, members)),
        }[place]

    def _is_true(self, case, machine):
        site = self._site
        judge = {
            Case.LOST: self._is_lost,
            Case.STOLEN: lambda machine: machine in site.stolen,
            Case.UNERASED: lambda _: False,  # The operator owns all machines.
            Case.RUNNING: lambda machine: machine in site.running_members(),
            Case.TRUSTED: lambda machine: machine in site.in_mesh() and machine not in site.stolen,
            Case.MOVED: self._has_moved,
            Case.UNLISTED: self._omits_source,
            Case.UNKNOWN: self._is_unknown,
            Case.UNWANTED: self._is_unwanted,
            Case.WANTED: lambda machine: not self._is_unwanted(machine),
            Case.INTERRUPTED: self._is_half_replaced,
            Case.SIGNER: lambda machine: machine in site.signers(),
            Case.DATA_LOST: lambda machine: not site.writes.has_newest_data(machine),
            Case.MOST_DATA_LOST: lambda _: site.writes.is_most_data_lost(),
            Case.CLOCK_RIGHT: lambda machine: machine not in site.clocks.wrong(),
            Case.DATA_DAMAGED: lambda machine: machine in site.votes.panicking,
            Case.OLD_KEY: self._has_old_key,
            Case.KEYS_NEEDED: lambda _: True,
            # No step moves the data, or keeps the disk that a restore has overwritten.
            Case.DATA_MISPLACED: lambda _: False,
            Case.NO_NEWER_DISK: lambda _: True,
        }[case]
        return judge(machine)

    def _is_lost(self, machine):
        """The operator does not repair the mesh from a machine that was removed."""
        return self._source in self._site.members() and machine not in self._site.living_members()

    def _has_moved(self, machine):
        site = self._site
        if machine not in site.moves or machine not in site.running_members():
            return False
        return site.is_public(machine) and not all(
            site.reaches(other, machine) for other in site.running_members()
        )

    def _has_old_key(self, machine):
        site = self._site
        own = site.node_of(machine)
        if own is None:  # The machine has left by now.
            return False
        entries = (site.node_of(other).view.by_key(own.key) for other in site.running_members())
        is_unknown = any(one and one.claimed != own.identity.wireguard.public for one in entries)
        signers = (verified_signer(State(site.nodes[one].host)) for one in site.running_members())
        lacks_root = own.key in signers and not site.signs(machine)
        is_restored = machine in site.disks.restored or site.clones.has_had_twin(machine)
        return (is_unknown or lacks_root) and is_restored

    def _omits_source(self, machine):
        site = self._site
        if machine not in site.running_members():
            return False
        own, other = site.node_of(self._source), site.node_of(machine)
        is_known = own.view.by_key(other.key) or self._source not in site.members()
        return is_known and not other.view.by_key(own.key)

    def _is_unknown(self, machine):
        site = self._site
        return not site.node_of(self._source).view.by_key(site.node_of(machine).key)

    def _is_unwanted(self, machine):
        """Of two living members with one name, the operator keeps the one that joined first."""
        site = self._site
        living = {member: site.node_of(member).me for member in site.living_members()}
        me = living.get(machine)
        return me is None or any(
            other.names & me.names
            and (other.admission.time, other.key) < (me.admission.time, me.key)
            for other in living.values()
        )

    def _is_half_replaced(self, machine):
        replacements = (one for one in self._site.history if one.line.startswith("mesh replace"))
        statuses = [one.result.status for one in replacements if machine in one.named]
        return bool(statuses) and 0 not in statuses
