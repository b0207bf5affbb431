"""The command `keel mesh resolve`."""

from collections.abc import Iterator, Sequence

from keel.cli import render
from keel.cli.command_types import Report, changes, report
from keel.mesh.node import spec_file
from keel.mesh.reach import host_names_lookup
from keel.mesh.reach.host_names_lookup import Resolved
from keel.ports import Host
from keel.results.errors import Exit
from keel.values.record_types import replace

NO_NAMES = "Nothing to do: this node knows no endpoint with a host name."


@changes("keel mesh resolve")
def resolve(host: Host) -> Report:
    """Look up the host names in the members' endpoints, and show their addresses.

    A member has such a name if network.wireguard.endpoints in its spec contains one, for example
    for dynamic DNS. keel runs this command every five minutes, and every minute while such a member
    does not respond.

    The exit status is 4 if a name could not be resolved. keel keeps using the last addresses of
    that name.
    """
    done = host_names_lookup.resolve(host, spec_file.load(host))
    notes = tuple(_failures(done.value))
    result = report(
        "keel.resolve/1",
        _table(done.value) if done.value else NO_NAMES,
        names=done.value,
        changed=done.changed,
        notes=notes,
        exit=Exit.INCOMPLETE if notes else Exit.DONE,
    )
    return replace(result, failed=bool(notes), idle=not done.changed)


def _table(names: Sequence[Resolved]) -> str:
    rows = [
        {
            "member": name.member,
            "endpoint": name.host_name,
            "addresses": ",".join(str(endpoint.host) for endpoint in name.endpoints),
        }
        for name in names
    ]
    return render.table(("MEMBER", "ENDPOINT", "ADDRESSES"), rows)


def _failures(names: Sequence[Resolved]) -> Iterator[str]:
    failed = [name for name in names if name.problem]
    for name in failed:
        yield f"cannot resolve {name.host_name}, an endpoint of {name.member}: {name.problem}"
    if failed:
        first = failed[0]
        yield (
            f"hint: test the name with `getent ahosts {first.host_name.rpartition(':')[0]}`. If the"
            f" name is wrong, correct network.wireguard.endpoints in the spec of {first.member}"
        )
