"""The small commands of `keel mesh etcd`: env, restart, alert, leader, defrag and recover."""

import contextlib
import os
import shlex
import sys

from keel.cli.command_types import Report, argument, changes, flag, reads, report
from keel.mesh.etcd.cluster import (
    defragmentation,
    leadership,
    member_place,
    non_member,
    restart as restart_flow,
)
from keel.mesh.etcd.local import data_transfer, disk_counter, status as local_status
from keel.mesh.etcd.local.plan import A_COPY
from keel.mesh.etcd.local.transfer_progress import FOLLOW
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.alerting import notify, trial
from keel.mesh.monitoring.observing import heartbeat
from keel.mesh.node import spec_file, store
from keel.mesh.node.store import Node
from keel.mesh.reconcile import etcd_client, tend
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Exit, LockHeld, Refused
from keel.results.outcome import Plan, Waiting
from keel.results.remedy import join_names
from keel.values.record_types import replace

COPIED = "etcd has copied the data. A learner becomes a voter automatically."
_NO_CHANNEL = (
    "hint: add a channel to monitor.channels in /etc/keel/spec.yaml. Without a channel, alerts go"
    " only to the journal (`journalctl -u 'keel-*' -g '^alert:'`)",
)
_ROOT_SHELL = (
    "hint: only root can read these files, and `sudo etcdctl` does not get the variables. Open a"
    ' root shell with `sudo -i`, and run `eval "$(keel mesh etcd env)"` and etcdctl there'
)


@reads("keel mesh etcd env")
def env(host: Host) -> Report:
    """Print the shell variables that let etcdctl connect to this node's etcd.

    The variables name the endpoint, the client certificate, its key and the root certificate. Only
    root can read these files.

    On a member without etcd, the endpoints are the voters. The first run on such a member gets the
    certificate from the signer, and keel renews it from then on.

    In a root shell (`sudo -i`), run `eval "$(keel mesh etcd env)"`, and then `etcdctl get KEY`.
    """
    state = State(host)
    if etcd_client.needs_certificate(state):
        with store.between_passes(host):
            etcd_client.get_certificate(host)
    try:
        variables = local_status.etcdctl_environment(host)
    except Refused as error:
        # The etcd timer issues no certificate on a node that cannot run etcd.
        if error.rule == rule_names.NO_CERTIFICATE and (unable := non_member.why_unable(host)):
            raise Refused(error.rule, *unable) from error
        raise
    notes: tuple[str, ...] = ()
    if etcd_client.is_client(state):
        variables["ETCDCTL_ENDPOINTS"] = ",".join(etcd_client.endpoints(state))
    elif outside := non_member.why_outside(host):
        summary, remedy = outside
        notes = (summary, f"hint: {remedy}")
    if os.environ.get("SUDO_COMMAND", "").endswith("keel mesh etcd env"):
        notes += (_ROOT_SHELL,)  # sudo has run this command alone, so the shell is not root's.
    text = "\n".join(f"export {name}={shlex.quote(value)}" for name, value in variables.items())
    return report("keel.env/1", text, env=variables, notes=notes, verbatim=True)


@changes(
    "keel mesh etcd restart",
    flag(
        "--hung",
        "restart an etcd that does not respond, or does not finish its start, without checking with"
        " the other voters",
    ),
)
def restart(host: Host, *, hung: bool = False) -> Report:
    """Restart etcd on this member, and wait until it serves again.

    The command first checks with the other voters, so that two voters are never down at the same
    time. It refuses the restart while another voter is down or is being restarted, and while this
    member sends its database to another member.

    If this member's etcd is down, has no leader or does not vote yet, etcd is restarted without
    that check. An etcd that runs but does not respond may only be slow, and still be needed for the
    quorum. So the command waits 30 seconds for a response, and then makes the check unless you add
    --hung.

    The exit status is 4 if etcd was restarted, but is not serving yet. While etcd is still
    starting or copying the data, the command only waits, unless you add --hung.
    """
    with non_member.explaining(host, rule_names.ANY_START), store.between_passes(host):
        node = store.require(host)
        if restart_flow.is_starting(host, node) and not hung:
            return _wait_for_start(host, node)
        waiting = restart_flow.restart(host, node, hung=hung)
    if waiting is restart_flow.NOT_SERVING_YET:
        return report(
            "keel.restart/1",
            "Restarted etcd. This member is not serving yet.",
            restarted=True,
            waiting=waiting.text,
            notes=(waiting.text, "hint: run `keel mesh status`, and follow its hints"),
            exit=Exit.INCOMPLETE,
        )
    if waiting is not None:
        raise restart_flow.not_now(waiting)
    return report("keel.restart/1", "Restarted etcd. This member is serving again.", restarted=True)


def _wait_for_start(host: Host, node: Node) -> Report:
    host.begin(Plan(waiting=(restart_flow.NOT_SERVING_YET,)))
    text = "etcd was still starting, so it was not restarted."
    waiting = restart_flow.wait_until_served(host)
    if waiting is None:
        return report("keel.restart/1", f"{text} This member is serving now.", restarted=False)
    notes = (
        waiting.text,
        f"hint: run `keel mesh status`, and follow its hints. {restart_flow.IF_HUNG}",
    )
    if copy := data_transfer.incoming(host, node):
        notes = (f"etcd is {copy.describe(node.view)}", f"hint: {FOLLOW}")
    return report(
        "keel.restart/1",
        f"{text} This member is not serving yet.",
        restarted=False,
        waiting=waiting.text,
        notes=notes,
        exit=Exit.INCOMPLETE,
    )


def _describe_delivery(what: str, channel: str) -> str:
    """A mail server accepts a message first, and may bounce it later."""
    if notify.is_mail(channel):
        return f"Handed {what} to the local mail server for {channel}. Check that it arrives."
    return f"Sent {what} to {channel}."


@changes("keel mesh etcd alert --test", flag("--test", "send a test alert to each channel instead"))
def alert(host: Host, *, test: bool) -> Report:
    """Send pending alerts to the channels that monitor.channels in the spec lists.

    Each channel is notified when a warning begins, once a day while it lasts, and when it ends.
    keel runs this command automatically (keel-mesh-alert.service). Run it with --test to check your
    channels. That unit sends the test alert too, so the test takes the path of a real alert.

    The command also requests the URL in monitor.heartbeat, if a request is due or with --test.

    The exit status is 4 if a channel did not accept an alert, or if that request failed. With
    --test, it is also 4 if the spec is not valid, because only the last valid channels were tested.
    """
    spec = spec_file.load(host)
    if test:
        outcome = trial.request(host, spec)
    else:
        outcome = notify.deliver(host, spec)
        trial.answer(host, spec)
    heartbeats = [name for name in outcome.value if name.startswith(heartbeat.SETTING)]
    channels = [name for name in outcome.value if name not in heartbeats]
    sent = "a test alert" if test else "the pending alerts"
    lines = [_describe_delivery(sent, name) for name in channels] or ["No alert was sent."]
    notes = outcome.missing
    is_outdated = test and bool(spec.unread)
    if is_outdated:
        notes += (
            f"only the last valid channels were tested, because the spec is invalid: {spec.unread}",
            "hint: fix the error that `keel spec check` shows, then repeat the test",
        )
    elif test and not spec.monitor.channels:
        lines = ["No alert left this machine, because the spec has no channel."]
        notes += _NO_CHANNEL
    lines += [f"Sent a request to {name}." for name in heartbeats]
    result = report(
        "keel.told/1",
        "\n".join(lines),
        told=channels,
        heartbeat=bool(heartbeats),
        missing=outcome.missing,
        notes=notes,
        exit=Exit.INCOMPLETE if is_outdated else outcome.exit,
    )
    return replace(result, failed=result.exit is not Exit.DONE, idle=not (test or channels))


@changes("keel mesh etcd leader oslo", argument("name", "NAME", "the voter to make the leader"))
def leader(host: Host, *, name: str) -> Report:
    """Transfer the leadership of etcd to another voter.

    Do this before you remove or disconnect the current leader, so that clients do not have to wait
    for an election. A clean reboot or shutdown transfers the leadership automatically.

    `keel mesh etcd status` shows which member is the leader.
    """
    with non_member.explaining(host, rule_names.LEADER_NONE):
        changed = leadership.move(host, store.require(host), name)
    if changed:
        text = f"Transferred the leadership of etcd to {name}."
    else:
        text = f"Nothing to do: {name} is already the leader of etcd."
    return report("keel.leader/1", text, leader=name, changed=changed)


@changes("keel mesh etcd defrag")
def defrag(host: Host) -> Report:
    """Defragment etcd's database on every member, to free disk space.

    The members are defragmented one at a time, the leader last. A member does not respond while it
    is being defragmented. Every member of etcd must be a healthy voter, unless a database is full.
    The command is refused while a member sends its database to another member.

    If a database has reached 80 % of its quota, the command first discards old revisions of the
    keys. If a database is full, the command leaves out learners and members that are down. It
    clears the quota alarm at the end, so that etcd accepts writes again.

    keel also defragments a member automatically when at least half of its database, and at least
    64 MB, is free.
    """
    with non_member.explaining(host, rule_names.SPACE_NO_LEADER):
        result = defragmentation.defragment(host, store.require(host))
    before, after, left_out = result.before_bytes, result.after_bytes, join_names(result.left_out)
    before_mb, after_mb = (max(sizes, default=0) / 2**20 for sizes in (before, after))
    text = (
        f"Defragmented every member{f' except {left_out}' if left_out else ''}. The largest"
        f" database has {after_mb:.1f} MB (before: {before_mb:.1f} MB)."
    )
    if left_out:
        text += f"\nIf the alarm returns because of {left_out}, run this command again."
    return report(
        "keel.defrag/1",
        text,
        before_bytes=sum(before),
        after_bytes=sum(after),
        left_out=result.left_out,
    )


@changes("keel mesh etcd recover --dry-run")
def recover(host: Host, *, as_json: bool = False) -> Report:
    """Add this member to etcd again after its etcd data was lost or corrupted.

    The command is also needed after this machine's disk was restored from a backup. It is not
    needed after `keel mesh etcd restore`.

    The member is removed from etcd, and added again as a learner (a member that does not vote). Its
    old data is moved aside, not deleted. It copies the data from the other members, and then
    becomes a voter automatically.

    The signer must be reachable, and the other voters must be a quorum. The command is refused
    while this member's etcd is serving.

    On a terminal, the command shows the progress of the copy. Ctrl-C then ends only that display.

    If the command is interrupted, run it again. It does not restart a copy that progresses.
    """
    node = store.require(host)
    follows = sys.stdout.isatty() and not as_json  # A script must not wait for hours.
    copy = None if disk_counter.is_restored(host, node) else data_transfer.incoming(host, node)
    if copy:
        progress = f"etcd is already {copy.describe(node.view)}"
        host.begin(Plan(waiting=(Waiting(what=A_COPY, waiting_for="the data", why=progress),)))
        text = COPIED if follows and _follow_copy(host) else f"Nothing to do: {progress}."
        return report("keel.recover/1", text, text=text)
    outcome = member_place.recover(host, spec_file.load(host), node)
    if isinstance(outcome, Waiting):
        lines = ["Requested the replacement. The etcd timer completes it automatically."]
        lines.append(f"Pending: {outcome.text}")
    else:
        lines = [
            "Added this member to etcd again as a learner. It becomes a voter automatically once it"
            " has copied the data."
        ]
        try:
            steps = tend.tend(host, wait_seconds=store.PASS_SECONDS)
            lines += [f"Pending: {step.waiting[0].text}" for step in steps if step.waiting]
        except LockHeld:
            lines.append("The etcd timer is running, and continues the replacement.")
        if follows and _follow_copy(host):
            lines = ["Added this member to etcd again.", COPIED]
    text = "\n".join(lines)
    return report("keel.recover/1", text, text=text)


def _follow_copy(host: Host) -> bool:
    """Return whether the copy has ended."""
    host.console.say("Waiting for the copy of the data. Ctrl-C ends only this wait.")
    with contextlib.suppress(KeyboardInterrupt):
        return restart_flow.follow_copy(host)
    return False
