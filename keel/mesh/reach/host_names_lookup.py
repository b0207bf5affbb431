"""`keel mesh resolve`: looks up the host names in the members' endpoints, and stores the addresses.

getent does the lookup. It uses the machine's usual sources, and unlike a library call it can be
stopped after a timeout.

Invariants:
* (D1) A failed lookup keeps the last addresses of the name.
* Only addresses are stored and published, so WireGuard never resolves a name. No stored address is
  a loopback, multicast or link-local address, an address in the mesh, or a relay address.
* An answer is not trusted. WireGuard authenticates the member at whichever address is tried.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from ipaddress import IPv6Network

from msgspec import Struct

from keel.mesh.node import last_pass, resolved_names, store
from keel.mesh.node.resolved_names import Lookup, Lookups
from keel.mesh.reach import host_names
from keel.ports import Host
from keel.ports.parallel import in_parallel
from keel.results.errors import DeadlinePassed
from keel.results.outcome import Done
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Endpoint, split_host_name

QUIET_SECONDS = 3.0
LOOKUP_SECONDS = 20.0  # glibc tries each name server twice, for five seconds each time
MAX_ADDRESSES = 4  # per name; a silent member's addresses are tried in turn
MAX_LOOKUPS = 32  # processes at once


class Resolved(Struct, frozen=True, kw_only=True):
    member: str
    host_name: str  # HOST-NAME:PORT
    endpoints: tuple[Endpoint, ...]
    problem: str | None


def resolve(host: Host, spec: Spec) -> Done[tuple[Resolved, ...]]:
    """Look up the names of all members, and forget the names that no member has."""
    node = store.require(host)
    by_member = host_names.by_member(host, spec, node)
    names = sorted({name for of_member in by_member.values() for name in of_member})
    host.begin(*((True, "resolve", name, f"look up {name}") for name in names))
    answers = look_up_all(host, names, node.prefix)
    with store.locked_node(host):  # This refuses if the node has left the mesh meanwhile.
        before = resolved_names.load(host)
        after = _merged(before, answers)
        if after != before:
            host.save(host.paths.resolved_names, Lookups(names=after))
    last_pass.stamp(host, host.paths.names_resolved)
    rows = tuple(
        Resolved(
            member=member,
            host_name=name,
            endpoints=after[name].endpoints,
            problem=after[name].problem,
        )
        for member, of_member in by_member.items()
        for name in of_member
    )
    changed = (f"host-name/{name} changed" for name in names if after[name] != before.get(name))
    return Done(value=rows, changed=tuple(changed))


def resolve_own(host: Host, spec: Spec, prefix: IPv6Network) -> None:
    """Look up this node's names now, because a token or a join needs current addresses."""
    if host.dry_run or not spec.network.wireguard.host_names:
        return
    answers = look_up_all(host, spec.network.wireguard.host_names, prefix)
    with store.locked(host):
        before = resolved_names.load(host)
        after = {**before, **_merged(before, answers)}
        host.files.make_dir(host.paths.mesh)
        store.save_optional(host, host.paths.resolved_names, Lookups(names=after))
    for name, answer in answers.items():
        if answer.problem:
            host.console.say(f"Could not resolve this node's endpoint {name}: {answer.problem}")


def _merged(before: Mapping[str, Lookup], answers: Mapping[str, Lookup]) -> dict[str, Lookup]:
    """Keep the last addresses after a failure (D1), and their order if only that has changed."""
    merged = {}
    for name, answer in answers.items():
        last = before.get(name, Lookup()).endpoints
        keeps_last = answer.problem or set(answer.endpoints) == set(last)
        merged[name] = replace(answer, endpoints=last) if keeps_last else answer
    return merged


def look_up_all(host: Host, names: Collection[str], prefix: IPv6Network) -> dict[str, Lookup]:
    answers: dict[str, Lookup] = {}
    pending = list(names)
    while pending:
        answers |= in_parallel(partial(_look_up, host, prefix), pending[:MAX_LOOKUPS])
        del pending[:MAX_LOOKUPS]
    return answers


def _look_up(host: Host, prefix: IPv6Network, host_name: str) -> Lookup:
    name, port = split_host_name(host_name)
    try:
        output = _run_getent(host, name)
    except DeadlinePassed:
        return Lookup(problem=f"no name server responded within {LOOKUP_SECONDS:.0f} s")
    endpoints = dict.fromkeys(_parse(output, port))
    if not endpoints:
        return Lookup(problem="the name has no address, or no name server is reachable")
    usable = [endpoint for endpoint in endpoints if _is_usable(endpoint, prefix)]
    if not usable:
        address = next(iter(endpoints)).host
        return Lookup(problem=f"the name resolves to {address}, which cannot be an endpoint")
    return Lookup(endpoints=tuple(usable[:MAX_ADDRESSES]))


def _run_getent(host: Host, name: str) -> bytes:
    """Report progress only for a slow lookup, because an idle run must log nothing."""
    argv = ("getent", "ahosts", name)
    with suppress(DeadlinePassed):
        return host.proc.run(argv, timeout_seconds=QUIET_SECONDS, check=False).stdout
    host.console.waiting("Resolving host names: waiting for a name server")
    return host.proc.run(argv, timeout_seconds=LOOKUP_SECONDS, check=False).stdout


def _parse(output: bytes, port: int) -> Iterator[Endpoint]:
    """Each line of getent's output begins with an address. An address with a zone is skipped."""
    for line in output.decode(errors="replace").splitlines():
        address = line.partition(" ")[0]
        with suppress(ValueError):
            yield Endpoint.parse(f"[{address}]:{port}" if ":" in address else f"{address}:{port}")


def _is_usable(endpoint: Endpoint, prefix: IPv6Network) -> bool:
    return not endpoint.is_special() and endpoint.host not in prefix
