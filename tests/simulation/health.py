"""What must hold at the end of a sequence."""

from dataclasses import dataclass

from keel.mesh.etcdstate import files
from keel.places.unit_names import ETCD_UNIT, FAST_TIMER
from keel.results.errors import Exit
from keel.values.types import LOCALHOST
from tests.simulation import hints
from tests.simulation.fault import Fault

ROTATION = "a rotation is open"
REVOCATION, EXPOSED = NEW_ROOT = ("revocation-incomplete", "root-key-exposed")


@dataclass(frozen=True)
class Trouble:
    machine: str
    code: str
    """The code of a warning, or a sentence for a fault that keel does not warn about."""
    text: str = ""
    hint: str = ""
    is_critical: bool = False
    advice: tuple[hints.Advice, ...] = ()


def warnings(machine, status):
    return [
        Trouble(
            machine,
            warning["code"],
            warning["text"],
            warning["remedy"],
            warning["severity"] == "critical",
            hints.in_data(warning) or hints.in_text(warning["remedy"]),
        )
        for warning in status["warnings"]
    ]


def troubles(site):
    """Return what is wrong. That includes a removed machine that has not left yet."""
    found, advised = [], []
    for machine in site.in_mesh():
        status = site.status(machine)
        # The operator follows this advice once the mesh works again.
        advised += _advice(machine, (one for one in status["advice"] if one["code"] == REVOCATION))
        found += warnings(machine, status)
        if status["rotation"]:
            found.append(Trouble(machine, ROTATION, str(status["rotation"])))
        elif not status["warnings"] and site.may_vote(machine):
            found += _unreported(machine, status)
    return found or list(_disagreements(site)) or advised[:1]


def _advice(machine, notes):
    return [
        Trouble(machine, note["code"], note["text"], note["remedy"], advice=hints.in_data(note))
        for note in notes
    ]


def exposed_roots(site):
    """Return the advice about a thief who has a root's key. The operator erases other machines."""
    if not site.stolen:
        return []
    machine = site.running_members()[0]
    notes = (note for note in site.status(machine)["advice"] if note["code"] == EXPOSED)
    return _advice(machine, (note for note in notes if _names_thief(site, machine, note)))


def _names_thief(site, machine, note):
    conditions = (one for advice in hints.in_data(note) for one in advice.only_if)
    names = (name for condition in conditions for name in condition.members)
    return any(site.machine_called(name, on=machine) in site.stolen for name in names)


def _unreported(machine, status):
    if status["etcd"]["phase"] != "voter":
        yield Trouble(machine, "a member is no voter", str(status["etcd"]["waiting"]))
    recovery = status["recovery"]
    if recovery["recipient"] and not recovery["recoverable"]:
        yield Trouble(machine, "the recovery key would not work", recovery["why"])


def _disagreements(site):
    """Check the machines themselves, in case every status is wrong."""
    machines = site.in_mesh()
    if not machines:
        raise Fault("the last member has left the mesh")
    keys = {site.node_of(machine).key for machine in machines}
    for machine in machines:
        if {member.key for member in site.node_of(machine).view.members} != keys:
            yield Trouble(machine, "the members are not the running machines")
    if len(site.signers()) != 1:
        yield Trouble(machines[0], "there is not exactly one signer", str(site.signers()))
    voters = list(filter(site.may_vote, machines))
    clusters = set(map(site.served_cluster, voters))
    if len(clusters) != 1 or None in clusters:
        yield Trouble(machines[0], "the members do not serve one cluster")
    elif len(clusters.pop().voters()) != len(voters):
        yield Trouble(machines[0], "the voters are not the members")


def check_data(site, vault):
    """No write is lost, and a new snapshot brings a deleted key back."""
    machine = list(filter(site.may_vote, site.in_mesh()))[-1]
    cluster = site.served_cluster(machine)
    site.writes.check(cluster)
    etcd = site.nodes[machine].host.etcd_at(LOCALHOST)
    etcd.put(b"last", b"kept")
    backup = vault.type(machine, "mesh etcd backup now")
    etcd.write_keys((), [b"last"])
    restore = vault.type(machine, f"mesh etcd restore {backup.document.get('path')} --yes")
    if backup.status or restore.status or etcd.get(b"last") != b"kept":
        raise Fault("a new snapshot does not restore")


def check_idle(site):
    """An idle mesh runs only the passes of its two slow timers, and those change nothing."""
    site.wait(300)  # The last change may need one more pass on each member.
    site.wait(300)
    before = _activity(site)
    site.wait(60)
    for machine in site.in_mesh():
        if site.nodes[machine].fence is not None:
            raise Fault("a fence has stayed", machine)
        if site.nodes[machine].units.unit(FAST_TIMER).active:
            steps = [f"{step.name}: {step.text}" for step in site.world.tend(machine) if step.open]
            raise Fault("an idle mesh runs its fast timer", f"{machine}: {steps}")
    if changed := [what for what, value in _activity(site).items() if value != before[what]]:
        raise Fault(f"an idle mesh is busy: {changed[0][1]}", changed[0][0])


def check_settings(site, vault):
    """conduct.py judges `apply` while `diff` is empty. A complete `apply` leaves no difference."""
    for machine in site.in_mesh():
        applied = vault.type(machine, "spec apply")
        notes = [note for note in applied.notes if "settings are in force" not in note]
        if applied.status == Exit.DONE and not notes and applied.document["changed"]:
            if left := vault.type(machine, "diff").document["differences"]:
                raise Fault("apply has left a difference", f"{machine}: {left}")
            return  # The other members now need time to follow this change.


def _activity(site):
    activity = {}
    for machine in site.in_mesh():
        node = site.node_of(machine)
        records = (entry for entry in node.roster.entries.values() if entry.kind != "self")
        activity[machine, "it signs records"] = {entry.raw for entry in records}
        log = files.load_bootstrap_log(site.nodes[machine].host)
        activity[machine, "it signs cluster records"] = log.epoch
        activity[machine, "etcd restarts"] = site.nodes[machine].units.unit(ETCD_UNIT).starts
    return activity
