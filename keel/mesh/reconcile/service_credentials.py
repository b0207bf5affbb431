"""Gives the services etcd's credentials, as `keel mesh etcd credentials --owner --run` would.

So a service is renewed and restarted in the same way as any other program. Every function that
changes something needs the tend's lock.

Invariants:
* A service's command succeeds only if the restarted program stays up, and keeps passing its check.
* A spec that cannot be read revokes nothing.
* A member without etcd gets its own certificate once it declares a service, whose keys it writes.
"""

import shlex
from collections.abc import Iterator

from keel.mesh.etcd.credentials import commands, programs, run_commands
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import units
from keel.mesh.reconcile import etcd_client
from keel.mesh.services.own_instances import marker_of
from keel.places.paths import Paths
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import StepResult, Waiting
from keel.spec.model import Service, Spec
from keel.values.record_types import replace
from keel.values.types import NodeName

STABLE_SECONDS = 10  # A program may open its port, and then fail on the new files.


def command_of(name: str, service: Service) -> str:
    unit = shlex.quote(service.unit)
    marker = shlex.quote(str(Paths().service_markers / marker_of(service.unit, name)))
    run = f"$(systemctl show --value --property=InvocationID {unit})"
    return (
        f"{programs.OF_SERVICE}systemctl try-restart {unit} || exit; first={run}; passes=0;"
        f" while [ $passes -lt {STABLE_SECONDS} ]; do sleep 1;"
        f' systemctl --quiet is-active {unit} && [ "$first" = "{run}" ] ||'
        f" {{ echo {unit} has not stayed active; exit 1; }};"
        f" if [ -e {marker} ]; then passes=$((passes + 1)); else passes=0; fi; done"
    )


def _wanted(spec: Spec) -> dict[str, tuple[str, str]]:
    """Return the owner and the command of each service that asks for credentials."""
    return {
        name: (service.credentials_for, command_of(name, service))
        for name, service in spec.services.items()
        if service.credentials_for
    }


def _present(host: Host) -> dict[str, tuple[str | None, str]]:
    notes = files.load_credentials(host).items()
    found = {name: (one.owner, programs.load_command(host, name)) for name, one in notes}
    return {name: one for name, one in found.items() if one[1].startswith(programs.OF_SERVICE)}


def is_outdated(state: State) -> bool:
    if state.spec.unread:
        return False
    return needs_certificate(state) or _present(state.host) != _wanted(state.spec)


def needs_certificate(state: State) -> bool:
    return bool(state.spec.services) and etcd_client.needs_certificate(state)


def refuse_unsuitable(host: Host, spec: Spec) -> None:
    for name, (owner, _) in _wanted(spec).items():
        setting, note = f"services.{name}.credentials_for", files.load_credential(host, name)
        if not programs.is_user(host, owner):
            remedy = "create the user, or name one that `getent passwd` lists, or a numeric ID"
            raise Refused("no-such-user", f"{setting}: this machine has no user {owner}", remedy)
        is_foreign = note and not (note.revoked or programs.is_service(host, name))
        if note and is_foreign and note.owner != owner:
            raise Refused(
                "credential-elsewhere",
                f"{setting}: the name {name} belongs to a certificate that {owner} does not own",
                f"rename the service, or run `keel mesh etcd credentials {name} --revoke`",
            )


def declare(state: State) -> Iterator[str]:
    """Make the programs' notes match the spec, and yield the name of each changed one."""
    host = state.host
    if not is_outdated(state):
        return
    refuse_unsuitable(host, state.spec)
    if needs_certificate(state):
        etcd_client.get_certificate(host)
    wanted, present = _wanted(state.spec), _present(host)
    for name in present.keys() | wanted.keys():
        note = files.load_credential(host, name) or files.CredentialNote(since=host.clock.now())
        if name not in wanted:
            files.save_credential(host, name, replace(note, revoked=True))
            yield name
        elif present.get(name) != wanted[name] and not note.revoked:
            owner, command = wanted[name]
            commands.store_command(host, name, command)
            is_running = host.units.state(state.spec.services[NodeName(name)].unit).main_pid
            told = note.told or (programs.NO_FILES if is_running else "")
            files.save_credential(host, name, replace(note, owner=owner, told=told))
            yield name


def provide(state: State) -> tuple[Waiting, ...]:
    """Install the files now, so that the operator can start the programs. The tend retries."""
    try:
        results = [programs.reconcile(state.host, state.node, name) for name in declare(state)]
    except Refused as refusal:
        what = "the services' certificates"
        return (Waiting(what=what, waiting_for="the signer", why=refusal.summary()),)
    if results:
        units.trigger_tend(state.host)  # It restarts the programs that run without these files.
    return tuple(filter(None, results))


def maintain(state: State) -> StepResult:
    """The tend's step for all programs. A service's failure stops no other program."""
    try:
        list(declare(state))
    finally:
        result = run_commands.maintain(state)
    return result
