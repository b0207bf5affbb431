"""`keel mesh create|join|leave|up|doctor|log`."""

from typing import Any

from keel import codec
from keel.cli import prompt, remove, render
from keel.cli.command_types import Report, argument, changes, changes_text, flag, reads, report
from keel.mesh import etcd_hooks
from keel.mesh.etcd.cluster import quorum_policy
from keel.mesh.lifecycle import create as create_flow, joiner, leave as leave_flow, network_change
from keel.mesh.monitoring import command_log
from keel.mesh.node import clock_check, spec_file, store
from keel.mesh.reconcile.repair import retry
from keel.ports import Host
from keel.record_types import fields_of

_EXPORT = (
    "this node alone signs etcd's certificates: `keel mesh etcd signer export FILE` saves its keys"
)
_ALREADY_IN = "this node is in mesh {} already"
_STILL_OPEN = "unless this node or another used it, the invite stays open for another one"


@changes("keel mesh create")
def create(host: Host) -> Report:
    """Makes this node's keys and a mesh of one, and raises its interface and channel. Run again it
    goes on where it stopped; on a member it changes nothing."""
    spec = spec_file.load(host)
    done = create_flow.create(host, spec)
    etcd_changes = etcd_hooks.after_create(host, spec, done.value)
    notes = [] if done.changed else [_ALREADY_IN.format(done.value.mesh)]
    notes += [_EXPORT] if etcd_changes else []
    return report(
        "keel.create/1",
        changes_text((*done.changed, *etcd_changes)),
        **_node_fields(done.value),
        notes=(*notes, "hint: `keel mesh invite` lets the next node in"),
    )


@changes(
    "keel mesh join --token-file token.txt",
    argument(
        "--token-file",
        "FILE",
        "where the token is, - for stdin; without it the token is asked for. It is never "
        "an argument: those can be read by everyone on this host",
    ),
    flag("--discard-pending", "give up an unfinished join of another mesh; alone, of any mesh"),
)
def join(host: Host, *, token_file: str | None, discard_pending: bool) -> Report:
    """Redeems a token and makes this node a member of its mesh. Whatever goes wrong on the way, the
    same command with the same token goes on, with the same address."""
    spec = spec_file.load(host)
    if discard_pending and token_file is None:
        discarded = joiner.discard_pending(host, spec)
        text = "\n".join(discarded.changed) or "no join is under way here"
        return report("keel.discard/1", text, discarded=discarded.value)
    token = prompt.read_token(token_file)
    etcd = etcd_hooks.JoinSteps(host, spec, token)
    done = retry.run_with_repair(
        host, lambda: joiner.join(host, spec, token, etcd, discard=discard_pending)
    )
    etcd_notes = etcd_hooks.after_join(host, spec, done.value)
    return report(
        "keel.join/1",
        changes_text(done.changed),
        **_node_fields(done.value.node),
        inviter=done.value.inviter.display,
        notes=(
            *(() if done.changed else (_ALREADY_IN.format(token.mesh), _STILL_OPEN)),
            *(f"etcd: {text}" for text in etcd_notes),
            "hint: `keel mesh status` shows the others",
        ),
    )


@changes(
    "keel mesh leave",
    flag("--yes", "do not ask for this node's name: for scripts"),
    *remove.CONSENTS,
    argument(
        "--confirm",
        "NAME",
        "this node's name, instead of typing it when asked; --yes does not stand for it"
        " with --without-quorum, --one-voter and --end-cluster",
    ),
)
def leave(host: Host, *, yes: bool, confirm: str | None, **consents: bool) -> Report:
    """Signs this node's own removal, tells the others, and moves keys and state aside. A node that
    joins again does so with new keys and a new address. A voter leaves while the others are a
    quorum without it; they take it out of etcd's list by themselves. Asks for this node's name
    first."""
    consent = quorum_policy.Override(**consents) if any(consents.values()) else None
    spec = spec_file.load(host)
    name = leave_flow.check_may_leave(host).name  # first, so that nobody is asked in vain
    typed = None if host.dry_run else prompt.ask_name(name, confirm, yes=yes)
    done = leave_flow.leave(host, spec, typed=typed, consent=consent)
    left = done.value
    notes = [f"its keys and state are kept below {host.paths.left}"]
    if left.root is not None:
        notes.append(f"the key of etcd's root is in {left.root}: keep it, it may be the only copy")
    if left.not_told:
        silent = ", ".join(sorted(left.not_told))
        notes.append(
            f"not reached, learn it from the others: {silent}"
            if left.told
            else f"nobody was reached of {silent}: whichever of them still lists this"
            f" node takes it out with `keel mesh remove {name}`"
        )
    return report("keel.leave/1", changes_text(done.changed), **fields_of(left), notes=notes)


@changes("keel mesh up")
def up(host: Host) -> Report:
    """Raises the interface with its live members, open claims and invites. keel-mesh.service does
    it at boot."""
    retry.run_with_repair(
        host, lambda: network_change.mesh_up(host, spec_file.read_or_recover(host))
    )
    node = store.require(host)
    return report("keel.up/1", f"mesh/{node.mesh} up", **_node_fields(node))


def _node_fields(node: store.Node) -> dict[str, Any]:
    return {"mesh": node.mesh, "prefix": node.prefix.compressed, "address": node.address}


@changes(
    "keel mesh doctor",
    flag("--accept-clock", "accept this node's clock although it has gone back"),
    read_only=lambda options: not options["accept_clock"],
)
def doctor(host: Host, *, accept_clock: bool) -> Report:
    """Looks at this node's clock: what the members said of the time, the highest time that this
    node has seen, and NTP. While they contradict it nothing is issued, renewed, formed or revoked
    here."""
    store.require(host)
    accepted = clock_check.accept_clock(host) if accept_clock else None
    changed = [f"clock {codec.time_text(accepted)} accepted"] if accepted else []
    skew, seen = clock_check.judge_clock(host), clock_check.load_highest_time(host)
    why, remedy = clock_check.explain_clock(host)
    now, synchronized = codec.time_text(host.clock.now()), host.machine.clock_synchronized()
    highest = codec.time_text(seen.time) if seen else None
    lines = (
        *changed,
        f"clock: {why or 'nothing contradicts it'}",
        f"it says {now}; the highest time seen is {highest or '<none>'}",
        f"members heard since boot: {skew.heard}, {skew.differ} of them differ",
        f"synchronized by NTP: {'yes' if synchronized else 'no'}",
    )
    clock = {
        "right": not skew.off,
        "now": now,
        "highest": highest,
        "heard": skew.heard,
        "differ": skew.differ,
        "synchronized": synchronized,
        "why": why or None,
        "remedy": remedy or None,
    }
    notes = [f"hint: {remedy}"] if remedy else ()
    return report("keel.doctor/1", "\n".join(lines), clock=clock, changed=changed, notes=notes)


@reads("keel mesh log")
def log(host: Host) -> Report:
    """Who let which member in, and who took which one out, as the signed records of all members
    have it; which root of etcd signs, and where; and the commands that people typed, as each
    member's journal keeps them."""
    node = store.require(host)
    typed, silent = command_log.gather(host, node)
    events, rows = [], []
    for event in sorted(
        (*command_log.events(node.roster, node.view), *typed), key=lambda e: e.time
    ):
        time = codec.time_text(event.time)
        events.append(fields_of(event) | {"time": time, "user": event.user or None})
        by = f"{event.user}@{event.node}" if event.user else event.node
        rows.append((time, by, event.command, event.text))
    return report(
        "keel.log/1",
        render.table(("TIME", "BY", "COMMAND", "RESULT"), rows),
        events=events,
        notes=(
            *(f"{name} did not say what was typed there" for name in silent),
            "hint: what keel did by itself: `journalctl -u 'keel-*' --since yesterday`",
        ),
    )
