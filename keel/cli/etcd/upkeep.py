"""`keel mesh etcd env|restart|alert|leader|defrag|recover`."""

import shlex

from keel.cli.command_types import Report, argument, changes, flag, reads, report
from keel.errors import LockHeld, Refused
from keel.mesh.etcd.cluster import (
    defragmentation,
    leadership,
    member_place,
    non_member,
    restart as restart_flow,
)
from keel.mesh.etcd.local import status as local_status
from keel.mesh.monitoring import notify
from keel.mesh.node import spec_file, store
from keel.mesh.reconcile import tend
from keel.outcome import Waiting
from keel.ports import Host

_NO_CHANNEL = (
    "hint: monitor.channels in the spec is empty; real alerts still reach the journal:"
    " `journalctl -u 'keel-*' -g '^alert:'`",
)


@reads("keel mesh etcd env")
def env(host: Host) -> Report:
    """Prints shell exports for etcdctl: endpoint, certificate, key and trusted root. The files are
    root's alone. As in: eval "$(keel mesh etcd env)"; etcdctl get k"""
    try:
        variables = local_status.etcdctl_environment(host)
    except Refused as error:
        # The etcd timer issues no certificate on a node that cannot run etcd.
        if error.rule == "no-certificate" and (unable := non_member.why_unable(host)):
            raise Refused(error.rule, *unable) from error
        raise
    notes: tuple[str, ...] = ()
    if outside := non_member.why_outside(host):
        summary, remedy = outside
        notes = (summary, f"hint: {remedy}")
    text = "\n".join(f"export {name}={shlex.quote(value)}" for name, value in variables.items())
    return report("keel.env/1", text, env=variables, notes=notes)


@changes("keel mesh etcd restart")
def restart(host: Host) -> Report:
    """Restarts this member's etcd and waits until it serves. Each other voter is asked first, and
    says no while its own etcd does not serve or restarts: so never two are down at once. One that
    does not serve is restarted without a question."""
    with non_member.explaining(host, "start-"), store.between_passes(host):
        waiting = restart_flow.restart(host, store.require(host))
    if waiting is not None:
        raise restart_flow.not_now(waiting)
    return report("keel.restart/1", "etcd was restarted and serves", restarted=True)


@changes("keel mesh etcd alert --test", flag("--test", "send a test alert to each channel"))
def alert(host: Host, *, test: bool) -> Report:
    """Each channel of the spec is told of a warning once, reminded daily, and told when it is over.
    The tend starts this by itself (keel-mesh-alert.service)."""
    outcome = notify.deliver(host, spec_file.load(host), is_trial=test)
    nobody = test and not outcome.value
    return report(
        "keel.told/1",
        "\n".join(f"told {name}" for name in outcome.value) or "nobody was told anything",
        told=outcome.value,
        missing=outcome.missing,
        notes=outcome.missing or (_NO_CHANNEL if nobody else ()),
        exit=outcome.exit,
    )


@changes("keel mesh etcd leader b", argument("name", "NAME", "a voter that serves"))
def leader(host: Host, *, name: str) -> Report:
    """Before you restart or take out the machine whose etcd leads: clients then wait for no
    election. `keel mesh etcd status` names the leader."""
    with non_member.explaining(host, "leader-none"):
        changed = leadership.move(host, store.require(host), name)
    text = f"{name} leads" if changed else "already so"
    return report("keel.leader/1", text, leader=name, changed=changed)


@changes("keel mesh etcd defrag")
def defrag(host: Host) -> Report:
    """Defragments the database of one member after the other, the leader's last; refused while one
    is not healthy. Where one had reached its quota, old revisions are compacted first, and the
    alarm is taken back at the end. The tend does it as well when half of a large database is
    free."""
    with non_member.explaining(host, "space-no-leader"):
        before, after = defragmentation.defragment(host, spec_file.load(host), store.require(host))
    text = f"etcd's databases have {after / 2**20:.1f} MB now, and had {before / 2**20:.1f} MB"
    return report("keel.defrag/1", text, before_bytes=before, after_bytes=after)


@changes(
    "keel mesh etcd recover --replace --dry-run",
    flag("--replace", "give up this member's data and its member ID", required=True),
)
def recover(host: Host, **_: bool) -> Report:
    """Asks the signer to take this member's old ID out and to add it again as a learner, moves what
    is left of its data aside, and starts etcd again. Refused while the others are no quorum without
    it. Run it again after any interruption."""
    outcome = member_place.recover(host, spec_file.load(host), store.require(host))
    if isinstance(outcome, Waiting):
        lines = [f"{outcome.text}; the timer goes on"]
    else:
        lines = [outcome.value]
        try:
            steps = tend.tend(host, wait_seconds=store.PASS_SECONDS)
            lines += [f"{step.name}: {step.text}" for step in steps if step.waiting]
        except LockHeld:
            lines.append(tend.ALREADY_RUNNING)
    text = "\n".join(lines)
    return report("keel.recover/1", text, text=text)
