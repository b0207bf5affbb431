"""Runs a program's command, which the operator has given with --run, after its files have changed.

The command runs in a transient unit, outside the tend's sandbox. A restart can take minutes, so a
later pass collects the result. Every function here needs the tend's lock.

Invariants:
* A command starts only in this member's turn (keel.mesh.etcd.credentials.turns).
* The turn is saved before the unit starts. After a kill in between, the command is still due.
* The program's note records the start before the unit starts. Only a success ends that record.
* A success counts only for the files with which the command was started.
* A failed command is repeated after RETRY_SECONDS, however often passes run.
"""

from collections.abc import Iterator

from keel.mesh.etcd.credentials import programs, turns
from keel.mesh.etcd.credentials.turns import COMMAND_SECONDS, SETTLE_SECONDS, Failure, Stage
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import list_names
from keel.mesh.node import launcher, store
from keel.mesh.node.store import Node
from keel.ports import Host, attempts
from keel.results.errors import DeadlinePassed, KeelError, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits
from keel.values.record_types import replace

PASS_SECONDS = 3.0  # A pass waits this long, which is enough for a reload.
POLL_SECONDS = 0.25
RETRY_SECONDS = 240.0  # less than the period of the tend's timer


def maintain(state: State) -> StepResult:
    """Update every program's files, and run the commands that are due. A step of the tend.

    One failure stops no other work.
    """
    host = state.host
    names = host.files.names(host.paths.credentials)
    if not names and not is_under_way(host):
        return nothing("this node keeps no certificates for programs")
    errors: list[KeelError] = []
    waiting = []
    for name in names:
        try:
            if obstacle := programs.reconcile(host, state.node, name):
                waiting.append(obstacle)
        except KeelError as error:
            errors.append(error)
    pending = list(programs.pending_commands(host))
    if obstacle := advance(host, state.node):
        waiting.append(obstacle)
    errors += (failed_here(host, name, why) for name, why in turns.failures(host).items())
    errors += _failed_elsewhere(host, state.node)
    if errors:
        raise errors[0]
    if waiting:
        return waits(*waiting)
    if pending:
        return done(f"updated the files of {', '.join(pending)}")
    return nothing(f"no files need to be updated for {', '.join(names) or 'any program'}")


def is_under_way(host: Host) -> bool:
    """Whether a command runs, or waits for its turn."""
    return turns.load(host).stage is not Stage.IDLE


def advance(host: Host, node: Node) -> Waiting | None:
    """Run the commands that are due, for a few seconds. Return what the rest is waiting for."""
    for _ in attempts(host.clock, PASS_SECONDS, pause=POLL_SECONDS):
        if not _collect(host):
            continue
        if not (due := _due(host)):
            if is_under_way(host):  # The program was revoked while it waited.
                turns.save(host, replace(turns.load(host), stage=Stage.IDLE))
            return None
        granted = turns.request(host, node, due)
        if isinstance(granted, Waiting):
            return granted
        _start(host, granted)
    if not is_under_way(host):  # The last command could not be started.
        return None
    name = turns.load(host).program
    why = f"the --run command is still running. See `journalctl -u {unit_of(name)}`"
    return Waiting(what=f"the renewal of {name}", waiting_for="the command's end", why=why)


def failed_here(host: Host, name: str, why: str) -> Refused:
    """A failure stays while its command is repeated, so that the alert does not end."""
    return Refused(
        "credential-command",
        f"{_subject(host, name)} {why}. Other members wait with their command for {name}",
        _how_to_continue(host, name),
    )


def _failed_elsewhere(host: Host, node: Node) -> Iterator[Refused]:
    """Every member that has a command for the program reports a failure, even before it is due."""
    names = turns.answer(host).with_command
    answers = turns.ask(host, node, store.others(node)) if names else {}
    for name in names:
        if members := list_names(turns.failed_on(answers, name)):
            yield Refused(
                "credential-command",
                f"{_subject(host, name)} has failed on {members}. This node waits with its"
                f" command for {name}",
                f"on {members}, {_how_to_continue(host, name)}",
            )


def _subject(host: Host, name: str) -> str:
    is_service = programs.is_service(host, name)
    return f"the restart of {name}" if is_service else f"the --run command of {name}"


def _how_to_continue(host: Host, name: str) -> str:
    if programs.is_service(host, name):
        return (
            f"repair and start the service {name}, or remove it from the spec. keel restarts it"
            " again within five minutes, and the other members continue once its check passes"
        )
    command = f"keel mesh etcd credentials {name}"
    return (
        f"read the command's output with `journalctl -u {unit_of(name)}`, and fix the cause."
        " keel retries every five minutes, and the other members continue after a success. To try"
        f" a command now, run `{command} --run COMMAND`. If the member no longer needs {name}, run"
        f" `{command} --revoke`"
    )


def forget(host: Host, name: str) -> None:
    """End the program's earlier command, so that its result does not count for a new command."""
    _unload(host, name)
    _forget_failure(host, name)


def _forget_failure(host: Host, name: str) -> None:
    turn = turns.load(host)
    if name in turn.failures:
        others = {other: one for other, one in turn.failures.items() if other != name}
        turns.save(host, replace(turn, failures=others))


def unit_of(name: str) -> str:
    return f"keel-credential-{name}"


def _due(host: Host) -> list[str]:
    """A program without a command needs no turn. A command that has never failed goes first."""
    pending = programs.pending_commands(host)
    for name in turns.load(host).failures.keys() - pending.keys():
        _forget_failure(host, name)
    failed_at = {name: failure.last for name, failure in turns.load(host).failures.items()}
    now = host.clock.monotonic()
    due = []
    for name, note in pending.items():
        if not programs.load_command(host, name):
            programs.mark_in_use(host, name, programs.digest(host, note))
        elif name not in failed_at or now - failed_at[name] >= RETRY_SECONDS:
            due.append(name)
    return sorted(due, key=lambda name: failed_at.get(name, 0.0))


def _start(host: Host, name: str) -> None:
    digest = programs.digest(host, programs.pending_commands(host)[name])
    now = host.clock.monotonic()
    _unload(host, name)  # A killed pass may have left the last run.
    turn = replace(turns.load(host), stage=Stage.RUNNING, since=now, program=name, digest=digest)
    turn = replace(turn, is_repeated=name in turns.failures(host))
    turns.save(host, replace(turn, busy_until=now + COMMAND_SECONDS + SETTLE_SECONDS))
    programs.mark_in_use(host, name, programs.STARTED)
    argv = launcher.background_line(
        ("/bin/sh", "-c", programs.load_command(host, name)),
        unit=unit_of(name),
        description=f"Command after new etcd credentials for {name}",
        seconds=COMMAND_SECONDS,
    )
    try:  # An error of `run` would quote the command, which may be secret.
        result = host.proc.run(argv, check=False)
    except DeadlinePassed:
        _end(host, "could not be started, because systemd did not respond")
        return
    if result.returncode:
        said = " ".join(result.stderr.decode(errors="replace").split())
        _end(host, f"could not be started: {said}")


def _collect(host: Host) -> bool:
    """Record the result of a command that has ended. Return False while one is running."""
    turn = turns.load(host)
    if turn.stage is not Stage.RUNNING:
        return True
    unit = host.units.state(f"{unit_of(turn.program)}.service")
    if unit.comes_up or unit.active not in ("active", "failed", "inactive"):
        return False
    failure = None
    if unit.active == "active":
        programs.mark_in_use(host, turn.program, turn.digest)
        _forget_failure(host, turn.program)
    elif unit.active == "failed":
        is_late = host.clock.monotonic() - turn.since >= COMMAND_SECONDS
        failure = f"timed out after {COMMAND_SECONDS / 60:.0f} minutes" if is_late else "has failed"
    _end(host, failure)
    return True


def _end(host: Host, failure: str | None) -> None:
    turn, now = turns.load(host), host.clock.monotonic()
    name, failed = turn.program, dict(turn.failures)
    if failure:
        failed[name] = Failure(last=now, why=failure)
    ended = replace(turn, stage=Stage.IDLE, since=now, busy_until=now + SETTLE_SECONDS)
    turns.save(host, replace(ended, failures=failed))
    _unload(host, name)


def _unload(host: Host, name: str) -> None:
    """systemd keeps the unit until it is stopped, and refuses to stop a unit that it lacks."""
    service = f"{unit_of(name)}.service"
    if host.units.state(service).active != "inactive":
        host.units.stop(service)
