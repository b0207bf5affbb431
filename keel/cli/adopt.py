"""`keel mesh adopt`."""

from collections.abc import Iterator

from keel.cli import docs, render
from keel.cli.command_types import Report, argument, changes, report
from keel.mesh.lifecycle import adopt as adopt_flow
from keel.mesh.lifecycle.adopt import ENDPOINTS, PORT, Usage
from keel.mesh.membership.members import join_names
from keel.mesh.node import spec_file, store
from keel.mesh.wireguard.wg_config import FULL_PACKET
from keel.ports import Host
from keel.values.record_types import fields_of

SHOWN_KEY_CHARACTERS = 8
RETIRING = '"Retire wg0" in /usr/share/doc/keel/docs/install.md'


@changes(
    "keel mesh adopt wg0",
    argument("interface", "INTERFACE", "the existing WireGuard interface, such as wg0"),
)
def adopt(host: Host, *, interface: str) -> Report:
    """Run keel beside an existing WireGuard interface, such as one of wg-quick.

    Run this command on each server before `keel mesh create` or `keel mesh join`. It writes a free
    UDP port and this server's addresses into /etc/keel/spec.yaml, including the address on the
    existing interface. keel then connects through that interface wherever the new port is not
    reachable from outside.

    On a member of a mesh the command changes nothing. It shows which peers of the interface are
    members, and what would be cut off if you stopped the interface.

    The existing interface is never changed, and its other peers keep working.
    """
    node = store.load(host)
    if node is None:
        return _prepare(host, interface)
    usage = adopt_flow.survey(host, spec_file.load(host), node, interface)
    return _usage(usage, interface)


def _prepare(host: Host, interface: str) -> Report:
    done = adopt_flow.prepare(host, interface)
    prepared = done.value
    if done.changed:
        heading = f"Updated {host.paths.spec}, so that keel can run beside {interface}:"
    else:
        heading = f"Nothing to do: {host.paths.spec} already has the settings for {interface}:"
    lines = (
        heading,
        f"  {PORT}: {prepared.port}",
        f"  {ENDPOINTS}: {', '.join(prepared.endpoints)}",
    )
    notes = []
    if prepared.old_mtu < FULL_PACKET:
        notes.append(
            f"the MTU of {interface} is {prepared.old_mtu}, but keel's packets have up to"
            f" {FULL_PACKET} bytes. Inside {interface} they are fragmented, which is slower"
        )
    notes += [
        f"hint: if this host has a firewall, allow UDP port {prepared.port} on {interface}",
        "hint: run `keel mesh create` on the first server, and `keel mesh join` on each other one",
    ]
    return report(
        "keel.adopt/1",
        "\n".join(lines),
        interface=interface,
        port=prepared.port,
        endpoints=prepared.endpoints,
        changed=done.changed,
        notes=notes,
    )


def _usage(usage: Usage, interface: str) -> Report:
    rows = [
        (peer.key[:SHOWN_KEY_CHARACTERS], ",".join(peer.allowed), ",".join(peer.members))
        for peer in usage.peers
    ]
    table = render.table(("PEER", "ALLOWED-IPS", "MEMBERS"), rows)
    if usage.in_use:
        verdict = "\n".join(
            (f"Stopping {interface} would affect:", *(f"  - {line}" for line in _effects(usage)))
        )
        hint = f"hint: {interface} can keep running. To retire it, follow {docs.localize(RETIRING)}"
    else:
        verdict = f"All peers of {interface} are members, and the mesh does not use {interface}."
        hint = (
            f"hint: if none of your programs uses an address on {interface}, run"
            f" `systemctl disable --now wg-quick@{interface}`"
        )
    return report(
        "keel.adopt-usage/1",
        f"{table}\n\n{verdict}",
        interface=interface,
        in_use=usage.in_use,
        **fields_of(usage),
        notes=(hint,),
    )


def _effects(usage: Usage) -> Iterator[str]:
    for peer in usage.other_peers:
        addresses = ", ".join(peer.allowed) or "no addresses"
        yield f"the peer {peer.key[:SHOWN_KEY_CHARACTERS]} ({addresses}), which matches no member"
    for network in usage.networks:
        yield f"any host in {network} that is not a member"
    for one, other in usage.links:
        yield f"the link between {one} and {other}, until keel finds another path"
    if usage.unknown:
        yield f"possibly {join_names(usage.unknown)}, to which this node has no path at the moment"
    for address in usage.sessions:
        yield f"the SSH session from {address}"
