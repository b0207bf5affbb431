"""`keel mesh sync`, and the report of a pass, which the worker also logs."""

from collections.abc import Sequence

from keel.cli.command_types import Report, argument, changes, report
from keel.cli.values import read_name
from keel.mesh.node.spec_file import read_or_recover
from keel.mesh.reconcile import sync as sync_flow
from keel.mesh.reconcile.repair import retry
from keel.mesh.reconcile.sync import Synced
from keel.ports import Host
from keel.results.errors import UsageError
from keel.results.outcome import Done, Incomplete
from keel.values.record_types import fields_of, replace
from keel.values.types import Endpoint


@changes(
    "keel mesh sync",
    argument(
        "--at",
        "NAME=ADDRESS:PORT",
        "contact the member NAME at this new endpoint; may be repeated",
        action="append",
        default=[],
    ),
)
def sync(host: Host, *, at: Sequence[str] = ()) -> Report:
    """Synchronize this node with the other members of the mesh now.

    The command exchanges the list of members with every other member, updates the WireGuard peers
    and closes expired invites. keel-mesh-sync.timer runs the same command every minute.

    Use --at if the members have new addresses and cannot find each other. Choose one member whose
    UDP port is reachable, and run the command on every other member. The members then find the
    remaining paths within a minute. keel keeps trying the endpoint until the member responds.

    The exit status is 4 if the exchange with a member has failed.
    """
    endpoints = _parse_endpoints(at)
    outcome = retry.run_with_repair(
        host, lambda: sync_flow.sync(host, read_or_recover(host), at=endpoints)
    )
    return report_pass(outcome)


def _parse_endpoints(values: Sequence[str]) -> dict[str, Endpoint]:
    endpoints: dict[str, Endpoint] = {}
    for value in values:
        name, equals, text = value.partition("=")
        if not equals or not name.strip():
            raise UsageError(f"--at {value}: expected NAME=ADDRESS:PORT, as in a=203.0.113.7:51820")
        try:
            name = read_name(name)
            endpoint = Endpoint.parse(text.strip())
        except ValueError as error:
            raise UsageError(f"--at {value}: {error}") from error
        if endpoints.setdefault(name, endpoint) != endpoint:
            raise UsageError(f"--at gives two endpoints for {name}")
    return endpoints


def report_pass(outcome: Done[Synced] | Incomplete[Synced]) -> Report:
    """Report a pass. The pass was idle if every member responded and no member had news."""
    notes = (*outcome.missing, f"hint: {outcome.remedy}") if isinstance(outcome, Incomplete) else ()
    result = report(
        "keel.sync/1",
        _describe(outcome),
        **fields_of(outcome.value),
        missing=outcome.missing,
        notes=notes,
        exit=outcome.exit,
    )
    return replace(result, idle=isinstance(outcome, Done) and not outcome.changed)


def _describe(outcome: Done[Synced] | Incomplete[Synced]) -> str:
    synced = outcome.value
    if synced.reached:
        received = sync_flow.describe_received(synced.learned)
        return f"Synchronized with {', '.join(synced.reached)}. {received}"
    if outcome.missing:
        return "Could not synchronize with any member."
    return "There is no other member to synchronize with."
