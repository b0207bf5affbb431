"""Computes keel's blocks in /etc/hosts. Pure.

One block gives each member the names NAME.keel and NAME. The other has the services' lines
(keel.mesh.services.names).

A member with an IPv4 address also has the name NAME.ipv4.keel, for ports that have only IPv4. The
order of the lines cannot do that job, because glibc sorts IPv6 first, and some clients, such as
HAProxy, use only the first address.

The file belongs to the operator. It is handled as bytes, because its encoding is unknown.

Invariants:
* (H1) Only keel's lines change: a block's markers, and the entries between them. Next to a marker
  whose partner is missing, only the adjacent entries are keel's lines.
* (H2) Adding the block and removing it again gives the same bytes as before.
* A name is one DNS label (keel.values.types.parse_name). So a member gets no name with a dot,
  except in the domain keel.
* (H3) keel adds no name that the operator's lines have. It adds no short name that means this
  machine, that the system reserves, or that a resolver could read as an IPv4 address.
* (H4) A name that two members have points to neither of them.
* A member's IPv4 line follows its IPv6 line, because some resolvers read only the first line.
* NAME.ipv4.keel has a line of its own.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from itertools import takewhile

from msgspec import Struct

from keel.mesh.membership.ipv4_addresses import address_of
from keel.mesh.membership.members import View
from keel.values.types import NAME_DOMAIN, MeshId, NodeName

BEGIN = b"# BEGIN keel mesh members (to remove this block, see network.hosts_file in keel.spec(5))"
END = b"# END keel mesh members"

Addresses = Mapping[NodeName, IPv6Address]
Ipv4Addresses = Mapping[NodeName, IPv4Address]

_IPV4_DOMAIN = f"ipv4.{NAME_DOMAIN}"
_RESERVED = r"localhost[0-9]*|localdomain|loopback|ip6-.*|broadcasthost|wpad|isatap|metadata"
_NUMBER = r"[0-9]+|0x[0-9a-f]*"
_PRIVATE_IPV4 = rb"(?:10|100|172|192)(?:\.[0-9]+){3}"
_ADDRESS = rb"fd[0-9a-f:]+|%b" % _PRIVATE_IPV4
_DOMAINS = f"{re.escape(_IPV4_DOMAIN)}|{NAME_DOMAIN}"
_NAMES = rf"[a-z0-9-]+\.(?:{re.escape(_IPV4_DOMAIN)}|{NAME_DOMAIN}(?:[ \t]+[a-z0-9-]+)?)"


class _Block(Struct, frozen=True):
    begin: bytes
    end: bytes
    entry: bytes  # a pattern

    def has(self, line: bytes) -> bool:
        return re.fullmatch(self.entry, line.strip()) is not None


_MEMBERS = _Block(BEGIN, END, rb"(?:%b)[ \t]+%b" % (_ADDRESS, _NAMES.encode()))
_SERVICES = _Block(
    b"# BEGIN keel mesh services (an instance that is not healthy is a comment)",
    b"# END keel mesh services",
    rb"#?(?:%b)[ \t]+[a-z0-9-]+\.service\.(?:%b)" % (_ADDRESS, _DOMAINS.encode()),
)


def addresses_of(view: View) -> Addresses:
    """Return the address for each name that only one member has (H4)."""
    return {member.name: member.address for member in view.members if view.has_own_name(member)}


def with_block(
    content: bytes,
    addresses: Addresses,
    *,
    hostname: str,
    ipv4: Ipv4Addresses | None = None,
    short_names: bool = True,
) -> bytes:
    """Return the file with a block for these members, or without a block if there are none."""
    ipv4 = ipv4 or {}
    lines = _split(content)
    own = _own_lines(lines, _MEMBERS)
    is_cut = not content.endswith(b"\n") and len(lines) - 2 in own
    if is_cut and _is_remnant(lines[-1], lines[-2], addresses, ipv4):
        own.add(len(lines) - 1)

    def entries(others: bytes) -> list[bytes]:
        return list(_entries(addresses, ipv4, others, hostname, short_names=short_names))

    return _replaced(lines, own, _MEMBERS, entries)


def with_services(content: bytes, entries: Sequence[bytes]) -> bytes:
    """The same for the services' block."""
    lines = _split(content)
    return _replaced(lines, _own_lines(lines, _SERVICES), _SERVICES, lambda _: entries)


def _split(content: bytes) -> list[bytes]:
    """Unlike `splitlines`, this ends no line at a carriage return."""
    *complete, rest = content.split(b"\n")
    return [line + b"\n" for line in complete] + ([rest] if rest else [])


def _replaced(
    lines: Sequence[bytes], own: set[int], kind: _Block, make: Callable[[bytes], Sequence[bytes]]
) -> bytes:
    """Replace the lines `own` with the entries that `make` returns for the rest of the file.

    An existing block keeps its place. A new block goes to the end, but before a last line that has
    no line ending (H2).
    """
    place = min(own, default=sum(line.endswith(b"\n") for line in lines))
    before = b"".join(lines[:place])
    after = b"".join(line for n, line in enumerate(lines[place:], place) if n not in own)
    entries = make(before + after)
    block = [kind.begin, *entries, kind.end] if entries else []
    if [lines[n].split() for n in sorted(own)] == [line.split() for line in block]:
        return b"".join(lines)  # An editor may have changed the blanks or the line endings.
    ending = b"\r\n" if lines and lines[0].endswith(b"\r\n") else b"\n"
    return before + b"".join(line + ending for line in block) + after


def moves_other_lines(old: bytes, new: bytes) -> bool:
    """Whether the change from `old` to `new` moves any of the operator's bytes."""
    others = with_block(with_services(old, ()), {}, hostname="")
    return len(old) != len(new) and not (old.startswith(others) and new.startswith(others))


def misdirected_names(content: bytes, addresses: Addresses, prefix: IPv6Network) -> list[str]:
    """Return the members' long names that point to an unused address in the mesh's prefix.

    A line of keel's becomes the operator's line when it is edited or loses both markers (H1). Such
    a line still has the old address after the member was replaced.
    """
    long_names = {f"{name}.{NAME_DOMAIN}".encode() for name in addresses}
    found: set[bytes] = set()
    for text, names in re.findall(rb"(?im)^[ \t]*(fd[0-9a-f:]+)[ \t]([^#\n]*)", content):
        with suppress(ValueError):
            address = IPv6Address(text.decode())
            if address in prefix and address not in addresses.values():
                found |= long_names.intersection(names.lower().split())
    return sorted(name.decode() for name in found)


def misdirected_ipv4_names(
    content: bytes, addresses: Addresses, ipv4: Ipv4Addresses, mesh: MeshId
) -> list[str]:
    """Return the members' long names that point to their IPv4 address in an earlier range.

    Such an address follows from its range and the name. Any other address is the operator's choice.
    """
    owners = {
        f"{name}.{domain}": name for name in addresses for domain in (NAME_DOMAIN, _IPV4_DOMAIN)
    }
    found: set[str] = set()
    for text, names in re.findall(rb"(?m)^[ \t]*(%b)[ \t]([^#\n]*)" % _PRIVATE_IPV4, content):
        for long_name in owners.keys() & names.lower().decode("latin-1").split():
            with suppress(ValueError):
                address, name = IPv4Address(text.decode()), owners[long_name]
                network = IPv4Network((address, 16), strict=False)
                if address == address_of(mesh, network, name) and address != ipv4.get(name):
                    found.add(long_name)
    return sorted(found)


def _own_lines(lines: Sequence[bytes], kind: _Block) -> set[int]:
    """Return the numbers of keel's lines (H1)."""
    markers = [n for n, line in enumerate(lines) if line.strip() in (kind.begin, kind.end)]
    own = set(markers)

    def is_entry(number: int) -> bool:
        return kind.has(lines[number])

    for marker, following in zip(markers, [*markers[1:], None], strict=False):
        if lines[marker].strip() == kind.end:
            own.update(takewhile(is_entry, range(marker - 1, -1, -1)))
        elif following is None or lines[following].strip() == kind.begin:
            own.update(takewhile(is_entry, range(marker + 1, len(lines))))
        else:
            own.update(filter(is_entry, range(marker + 1, following)))
    return own


def _is_remnant(rest: bytes, previous: bytes, addresses: Addresses, ipv4: Ipv4Addresses) -> bool:
    """Whether an interrupted write left `rest`, the unfinished line after half a block.

    Such a write leaves zeros, or the beginning of one of keel's lines.
    """
    text = rest.rstrip(b"\0")
    expected = [_entry(name, address, short=True) for name, address in addresses.items()]
    expected += [_entry(name, address, short=True) for name, address in ipv4.items()]
    expected += [_ipv4_only_entry(name, address) for name, address in ipv4.items()]
    return previous.strip() != END and any(line.startswith(text) for line in (END, *expected))


def _entries(
    addresses: Addresses, ipv4: Ipv4Addresses, others: bytes, hostname: str, *, short_names: bool
) -> Iterator[bytes]:
    """Yield a line for each address, without the names that are taken or reserved (H3)."""
    taken = _names_in(others, addresses)
    for name, address in sorted(addresses.items()):
        if f"{name}.{NAME_DOMAIN}" not in taken:
            is_special = name == hostname or re.fullmatch(f"{_RESERVED}|{_NUMBER}", name)
            short = short_names and not is_special and name not in taken
            yield _entry(name, address, short=short)
            if name in ipv4:
                yield _entry(name, ipv4[name], short=short)
        if name in ipv4 and f"{name}.{_IPV4_DOMAIN}" not in taken:
            yield _ipv4_only_entry(name, ipv4[name])


def _entry(name: NodeName, address: IPv4Address | IPv6Address, *, short: bool) -> bytes:
    line = f"{address.compressed} {name}.{NAME_DOMAIN}"
    return (f"{line} {name}" if short else line).encode()


def _ipv4_only_entry(name: NodeName, address: IPv4Address) -> bytes:
    return f"{address} {name}.{_IPV4_DOMAIN}".encode()


def _names_in(content: bytes, addresses: Addresses) -> set[str]:
    """Return the members' short and long names that occur outside of comments.

    One search is much faster than splitting every line, and a blocklist has many lines.
    """
    if not addresses:
        return set()
    text = re.sub(rb"#[^\n]*", b"", content).lower()
    pattern = rf"[ \t]((?:{'|'.join(addresses)})(?:\.(?:{_DOMAINS}))?)\.?(?!\S)"
    return {name.decode() for name in re.findall(pattern.encode(), text)}
