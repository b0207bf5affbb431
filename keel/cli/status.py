"""`keel mesh status` and `keel mesh etcd status`: the status document, and its text for people."""

from collections.abc import Mapping
from itertools import groupby
from typing import Any

from keel.cli import render
from keel.cli.command_types import Report, flag, reads
from keel.errors import Exit
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring import status as status_flow, status_document
from keel.mesh.node import self_record, spec_file
from keel.ports import Host


@reads("keel mesh status --check", flag("--check", "exit status 1 when there is any warning"))
def status(host: Host, *, check: bool) -> Report:
    """Asks every member for a signed answer and looks at the packets received: up, suspect or down
    is what is seen, never what is configured. Ends with every warning and what to type."""
    document = collect_document(host)
    exit = Exit.DIFFERS if check and document["warnings"] else Exit.DONE
    return Report(text=status_text(document), document=document, exit=exit)


@reads("keel mesh etcd status --json")
def etcd_status(host: Host) -> Report:
    """Phase, members with role and health, leader, quorum and fault tolerance, certificates with
    their ends, what waits and why, what failed."""
    document: Mapping[str, Any] = collect_document(host)
    etcd = document["etcd"]
    parts = [_etcd_text(etcd)]
    if rows := [(cert["kind"], cert["not_after"], cert["serial"]) for cert in etcd["certificates"]]:
        parts.append(render.table(("CERTIFICATE", "ENDS", "SERIAL"), rows))
    fields = {key: document[key] for key in ("schema", "etcd", "warnings")}
    return Report(text="\n\n".join(parts), document=fields)


def collect_document(host: Host) -> status_document.Document:
    spec = spec_file.load(host)
    mesh, etcd = status_flow.collect_all(State(host, spec=spec))
    capability = self_record.own_capability(host, spec)
    return status_document.document(spec, mesh, etcd, capability, host.clock.now())


_SOURCES = {
    "stale": "there is no leader: this is this node's own copy of the member list",
    "record": "etcd does not list its members: this is the signer's newest record",
}
"""Where the list of members comes from when etcd has no current one."""

_NO_CLUSTER = (
    "no cluster yet: the third capable member's join starts it (`keel mesh invite`);\n"
    "where three are members already, `keel mesh etcd form` does"
)


def status_text(document: Mapping[str, Any]) -> str:
    me, mesh = document["self"], document["mesh"]
    bound = "" if me["tcp_bound"] == "off" else f", TCP {me['tcp_bound']}"
    parts = [
        f"mesh {mesh['id']} ({mesh['prefix']}), roster {mesh['digest'][:12]}\n"
        f"this node is {me['name']} at {me['address']}, {me['mode']}, WireGuard"
        f" {me['backend'] or '<missing>'}, MTU {me['mtu'] or '<unknown>'}{bound}",
        members_text(document["members"]),
    ]
    if document["etcd"]["phase"] != "none":
        parts.append(_etcd_text(document["etcd"]))
    parts += [_warnings_text(document["warnings"])] if document["warnings"] else []
    return "\n\n".join(parts)


def members_text(members: list[dict[str, Any]]) -> str:
    rows = [
        (
            member["name"],
            member["state"],
            member["address"],
            f"{member['endpoint']} ({member['endpoint_source']})" if member["endpoint"] else "",
            _last_packet(member),
            _seconds(member["clock_offset_seconds"]),
        )
        for member in members
    ]
    if not rows:
        return "no other members; `keel mesh invite` lets the next node in"
    return render.table(("NAME", "STATE", "ADDRESS", "ENDPOINT", "HEARD", "CLOCK"), rows)


def _etcd_text(etcd: Mapping[str, Any]) -> str:
    removed = etcd["holder_removed"]
    lines = [
        f"etcd: {etcd['phase']}, signer {etcd['holder'] or '<none>'}"
        + (f": {removed} was removed" if removed else "")
    ]
    if etcd["phase"] == "ready" and not (etcd["waiting"] or removed):
        lines.append(_NO_CLUSTER)
    if etcd["voters"]:
        names = {member["id"]: member["name"] for member in etcd["members"]}
        leader = names.get(etcd["leader"], etcd["leader"]) if etcd["leader"] else "<none>"
        if etcd["source"] != "etcd":
            lines.append(f"{_SOURCES[etcd['source']]}; silent means no answer just now")
        lines.append(
            f"cluster {etcd['cluster_id']}: {etcd['voters']}"
            f" voter{'s' if etcd['voters'] > 1 else ''}, quorum {etcd['quorum']},"
            f" fault tolerance {etcd['fault_tolerance']}, leader {leader}"
        )
        rows = [
            (member["name"], member["id"], member["role"], _health(member), member["address"])
            for member in etcd["members"]
        ]
        lines.append(render.table(("NAME", "ID", "ROLE", "HEALTH", "ADDRESS"), rows))
    lines += [f"{w['what']} waits for {w['for']}: {w['why']}" for w in etcd["waiting"]]
    lines += [f"failed since {f['since']}: {f['text']} ({f['code']})" for f in etcd["failures"]]
    return "\n".join(lines)


def _health(member: Mapping[str, Any]) -> str:
    if member["healthy"]:
        return "healthy"
    return "not serving" if member["answers"] else "silent"


def _warnings_text(warnings: list[dict[str, str]]) -> str:
    """Consecutive warnings with the same remedy share one hint."""
    lines = []
    for remedy, alike in groupby(warnings, key=lambda warning: warning["remedy"]):
        lines += [f"{w['severity']}: {w['text']} ({w['code']})" for w in alike]
        lines.append(f"  hint: {remedy}")
    return "\n".join(lines)


def _last_packet(member: Mapping[str, Any]) -> str:
    """The age of the last packet received: a number if it is known, else a range."""
    ago, at_most = _seconds(member["rx_age_seconds"]), _seconds(member["rx_age_at_most_seconds"])
    if not ago or ago == at_most:
        return ago
    return f"{ago.removesuffix('s')}-{at_most}" if at_most else f">{ago}"


def _seconds(value: float | None) -> str:
    return "" if value is None else f"{value:.0f}s"
