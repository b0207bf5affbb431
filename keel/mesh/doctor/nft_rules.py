"""Follows a packet through the output of `nft list ruleset`. Pure.

Invariants:
* A packet counts as dropped only if no unknown condition could change that. So a rule with an
  unknown condition is assumed to match if it can accept the packet, and not to match otherwise.
* `find_suspects` assumes the opposite, so a packet is safe only if no unknown condition matters.
"""

import re
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_network

from msgspec import Struct

MAX_DEPTH = 16  # The kernel allows no deeper jumps.
CLIENT_SOURCE_PORT = 54321
"""Stands for the source port of a TCP connection. Linux draws it from 32768 to 60999."""

Address = IPv4Address | IPv6Address

_FAMILIES = {4: ("ip", "inet"), 6: ("ip6", "inet")}
_VALUES = r"(?P<negated>!= )?(?P<values>\{[^}]*\}|(?:[<>]=? )?\S+)"
_KEY = (
    r"(?:[io]if(?:name)?|ct state|ct status|meta l4proto|meta nfproto|ip protocol|ip6 nexthdr"
    r"|(?<!original )(?<!reply )ip6? [sd]addr|fib [sd]addr type|rt type|(?:meta )?pkttype"
    r"|(?:tcp|udp|th) [sd]port)"
)
_OUTSIDE_FIB = r"(?<!\. )(?<!addr )(?<!\. iif )(?<!\. mark )"  # as in `fib saddr . iif oif exists`
_CONDITION = re.compile(
    rf"\b{_OUTSIDE_FIB}(?P<keys>{_KEY}(?: \. {_KEY})*) (?!vmap |set |[.&] ){_VALUES}"
)
_FLAGS = r"(?:0x0|fin|syn|rst|psh|ack|urg|ecn|cwr)(?:(?:,| \| )[a-z]{3})*"
_TCP_FLAGS = re.compile(
    rf"\btcp flags (?:& \(?(?P<mask>{_FLAGS})\)? )?(?P<operator>[!=]= |! )?(?P<set>{_FLAGS})"
    rf"(?: / (?P<later_mask>{_FLAGS}))?(?!\S)"
)
_HEADER = re.compile(
    r"(?<!\S)(?<!!= )(tcp|udp|udplite|sctp|dccp|esp|ah|gre|icmp|icmpv6|igmp|ip|ip6) [a-z]"
)
_PROTOCOL_NUMBERS = {"tcp": "6", "udp": "17"}  # nft prints these without /etc/protocols.
_OTHER_ADDRESSES = [
    (network[0], network[-1])
    for network in map(
        ip_network,
        (
            "0.0.0.0/8",
            "127.0.0.0/8",
            "169.254.0.0/16",
            "224.0.0.0/4",
            "255.255.255.255",
            "::/127",
            "fe80::/10",
            "ff00::/8",
        ),
    )
]
"""Outside the loopback, no packet of keel comes from these ranges, or goes to them."""
_FOR_MANY = {"broadcast", "multicast", "anycast"}
_NO_EFFECT = re.compile(
    r"(?<!\S)(?<!jump )(?<!goto )"  # A chain may have a name such as log or log-accept.
    r'(?:comment ".*"|counter|log(?: prefix ".*?")?(?: (?:level|flags|group) \S+)*)(?!\S)'
)
_VERDICT = re.compile(r"(?<!\S)(accept|drop|reject|return|queue|(?:jump|goto) \S+)(?: with .*)?$")
_IMPLIED = {
    "reject with tcp reset": "meta l4proto tcp",
    "reject with icmp ": "meta nfproto ipv4",
    "reject with icmpv6 ": "meta nfproto ipv6",
}
"""The conditions that nft adds to these verdicts, and does not always print."""
_HOOK = re.compile(r"type filter hook (\w+) .*priority ([^;]+); policy (\w+);")
_ON_ARRIVAL = re.compile(r"type \w+ hook (?:ingress|prerouting|input) .*; policy (\w+);")
_DIVERTS = re.compile(r"(?<!\S)(?:(?:dnat|fwd|tproxy)(?: ip6?)?(?: prefix)? to|redirect)(?!\S)")
_REVERSE_PATH = re.compile(r"\bfib saddr .* (?:missing|oif 0) drop$")  # A real peer has a route.
_PRIORITIES = {"raw": -300, "mangle": -150, "dstnat": -100, "security": 50, "srcnat": 100}
_MAY_DROP = re.compile(r"\b(drop|reject|queue|vmap|xt target|synproxy)\b")


class Packet(Struct, frozen=True, kw_only=True):
    """An `interface` of None is an unknown interface that is not in `not_interfaces`.

    A port or an address of None is unknown too.
    """

    hook: str
    version: int
    protocol: str
    port: int | None
    source_port: int | None = None
    interface: str | None = None
    not_interfaces: tuple[str, ...] = ()
    forwarded_to: str | None = None  # the outgoing interface, in the hook `forward`
    source: Address | None = None
    own_address: Address | None = None  # the destination of an incoming packet
    state: str = "new"  # `established` for a reply


class Table(Struct, frozen=True):
    family: str
    name: str
    chains: dict[str, list[str]]
    file: str = ""  # the file that creates the table at boot, if that file is known


class Drop(Struct, frozen=True):
    """The place at which a packet is dropped. `rule` may be the chain's policy."""

    table: Table
    chain: str
    rule: str

    @property
    def place(self) -> str:
        return f"nftables chain {self.table.family} {self.table.name} {self.chain}"


def parse(text: str) -> tuple[Table, ...]:
    """nft indents a chain with one tab, and a rule with two tabs."""
    tables: list[Table] = []
    dormant: list[Table] = []  # No packet passes through these tables.
    rules: list[str] = []
    for line in text.splitlines():
        if table := re.match(r"table (\S+) (\S+) \{", line):
            tables.append(Table(table[1], table[2], {}))
        elif re.match(r"\tflags .*\bdormant\b", line):
            dormant.append(tables[-1])
        elif chain := re.match(r"\tchain (\S+) \{", line):
            rules = tables[-1].chains.setdefault(chain[1], [])
        elif line.startswith("\t\t"):
            rules.append(line.strip())
        elif line.strip() == "}":
            rules = []  # The lines of a set or a map are not rules.
    return tuple(table for table in tables if table not in dormant)


def find_drop(tables: Sequence[Table], packet: Packet) -> Drop | None:
    """Every base chain sees the packet, so an accept in one chain does not overrule another."""
    for table in tables:
        if table.family not in _FAMILIES[packet.version]:
            continue
        for chain, _, policy in _base_chains(table, packet.hook):
            verdict = _follow(table, chain, packet, MAX_DEPTH)
            if isinstance(verdict, Drop):
                return verdict
            if verdict is None and policy == "drop":
                return Drop(table, chain, "policy drop")
    return None


def find_suspects(tables: Sequence[Table], packet: Packet) -> Iterator[Drop]:
    """Yield the first rule that may drop or divert an incoming packet, for each base chain."""
    for table in tables:
        if table.family not in (*_FAMILIES[packet.version], "netdev"):
            continue
        for chain, rules in table.chains.items():
            for base in filter(None, map(_ON_ARRIVAL.match, rules)):
                fate = _suspect(table, chain, packet, MAX_DEPTH)
                if isinstance(fate, Drop):
                    yield fate
                elif not fate and base[1] == "drop":
                    yield Drop(table, chain, "policy drop")


def interface_names(tables: Sequence[Table]) -> set[str]:
    """Return the names and wildcards with which the rules may compare an interface."""
    rules = (rule for table in tables for rules in table.chains.values() for rule in rules)
    return {name for rule in rules for name in re.findall(r'"(.+?)"', _NO_EFFECT.sub("", rule))}


def possible_drops(tables: Sequence[Table], hook: str, version: int) -> list[Drop]:
    """Return the base chains that see such packets, except those that are empty and accept."""
    return [
        Drop(table, chain, "filters these packets")
        for table in tables
        if table.family in _FAMILIES[version]
        for chain, _, policy in _base_chains(table, hook)
        if policy == "drop" or len(table.chains[chain]) > 1
    ]


def drops_at(tables: Sequence[Table], hook: str, version: int, priority: int | None) -> list[Drop]:
    """Return the base chains of this priority whose tables have a verdict that drops."""
    return [
        drop
        for drop in possible_drops(tables, hook, version)
        if any(base[:2] == (drop.chain, priority) for base in _base_chains(drop.table, hook))
        and any(_MAY_DROP.search(rule) for rules in drop.table.chains.values() for rule in rules)
    ]


def priorities(tables: Sequence[Table], hook: str) -> set[int]:
    return {priority for table in tables for _, priority, _ in _base_chains(table, hook)}


def _base_chains(table: Table, hook: str) -> Iterator[tuple[str, int, str]]:
    """Yield each chain with its priority and policy. nft prints a priority as in `mangle - 5`."""
    for chain, rules in table.chains.items():
        for match in filter(None, map(_HOOK.match, rules)):
            if match[1] == hook:
                name, offset = re.findall(r"([a-z]*)([-+]?\d*)", match[2].replace(" ", ""))[0]
                yield chain, _PRIORITIES.get(name, 0) + int(offset or 0), match[3]


def _follow(table: Table, chain: str, packet: Packet, depth: int) -> Drop | bool | None:
    """Return the drop, True if the packet may be accepted, or None if the chain returns."""
    may_have_returned = False
    for rule in table.chains.get(chain, ()):
        text, matches, action, target = _read(rule, packet)
        if matches is False:
            continue
        if _is_opaque(text, packet) or not depth:
            return True
        result = _follow(table, target, packet, depth - 1) if target else None
        if action in ("accept", "queue") or result is True:
            return True
        if action in ("drop", "reject"):
            result = Drop(table, chain, rule)
        if matches and result:
            return None if may_have_returned else result
        if matches and action in ("return", "goto"):
            return None
        may_have_returned |= action in ("return", "goto")
    return None


def _suspect(table: Table, chain: str, packet: Packet, depth: int) -> Drop | bool:
    """Return a rule that may take the packet, or else whether the chain certainly accepts it."""
    may_have_returned = False
    for rule in table.chains.get(chain, ()):
        text, matches, action, target = _read(rule, packet)
        if matches is False or _REVERSE_PATH.search(text):
            continue
        takes = action in ("drop", "reject") or (not action and _DIVERTS.search(text))
        if takes or _is_opaque(text, packet) or not depth:
            return Drop(table, chain, rule)
        fate = _suspect(table, target, packet, depth - 1) if target else action == "accept"
        if isinstance(fate, Drop):
            return fate
        if matches and (fate or action in ("return", "goto")):
            return fate and not may_have_returned
        may_have_returned |= action in ("return", "goto") and not fate
    return False


def _read(rule: str, packet: Packet) -> tuple[str, bool | None, str, str]:
    """Return the rule's effective text, whether it matches, its verdict, and a jump's target."""
    text = _NO_EFFECT.sub("", rule).strip()
    verdict = _VERDICT.search(text)
    printed = text[: verdict.start()] if verdict else text
    implied = (condition for words, condition in _IMPLIED.items() if words in text)
    action, _, target = verdict[1].partition(" ") if verdict else ("", "", "")
    return text, _matches(" ".join((printed.strip(), *implied)), packet), action, target


def _is_opaque(text: str, packet: Packet) -> bool:
    """Whether the rule has verdicts that this module cannot follow."""
    if re.fullmatch(r"ct state vmap \{[^}]*\}", text):
        return bool(re.search(rf"\b{packet.state}\b", text))
    return bool(re.search(r"\bvmap\b|\bqueue\b|\bxt target\b|\b(jump|goto) \{", text))


def _matches(conditions: str, packet: Packet) -> bool | None:
    """Return None if the result depends on something that is unknown."""
    own_headers = (packet.protocol, "ip" if packet.version == 4 else "ip6")
    if any(header not in own_headers for header in _HEADER.findall(conditions)):
        return False
    rest = _TCP_FLAGS.sub("", _CONDITION.sub("", conditions)).strip()
    return _all_of(
        *(_holds(condition, packet) for condition in _CONDITION.finditer(conditions)),
        *(_has_flags(condition, packet) for condition in _TCP_FLAGS.finditer(conditions)),
        None if rest else True,
    )


def _all_of(*results: bool | None) -> bool | None:
    return False if False in results else None if None in results else True


def _any_of(*results: bool | None) -> bool | None:
    return True if True in results else None if None in results else False


def _holds(condition: re.Match[str], packet: Packet) -> bool | None:
    """A condition may be a concatenation, as in `iifname . tcp dport { "eth0" . 22 }`."""
    keys = condition["keys"].split(" . ")
    elements = condition["values"].strip("{ }").replace('"', "").split(",")
    rows = [element.strip().split(" . ") for element in elements]
    if any(len(row) != len(keys) or row[0].startswith("@") for row in rows):
        return None
    result = _any_of(
        *(
            _all_of(*(_is(key, value, packet) for key, value in zip(keys, row, strict=True)))
            for row in rows
        )
    )
    return None if result is None else result != bool(condition["negated"])


def _is(key: str, value: str, packet: Packet) -> bool | None:
    is_loopback = packet.interface == "lo"
    if key.endswith("port"):
        return _is_port(value, packet.port if key.endswith("dport") else packet.source_port)
    if key.endswith("addr"):
        address = packet.own_address if key.endswith("daddr") else packet.source
        return _is_address(value, address, is_loopback=is_loopback)
    if key.endswith("type"):
        return _is_type(key, value, packet)
    if " " not in key:
        outgoing = packet.forwarded_to if key.startswith("o") else None
        return _is_interface(value, outgoing or packet.interface, packet.not_interfaces)
    if not re.fullmatch(r"[a-z][a-z0-9-]*|\d+", value):
        return None
    if key == "ct status":
        return False if packet.state == "new" else None
    facts = {"ct state": packet.state, "meta nfproto": f"ipv{packet.version}"}
    if key in facts:
        return value == facts[key]
    return value in (packet.protocol, _PROTOCOL_NUMBERS[packet.protocol])


def _is_type(key: str, value: str, packet: Packet) -> bool | None:
    """Each packet of keel goes from one address to another, without an IPv6 routing header."""
    if key == "rt type" or value in _FOR_MANY:
        return False
    if key == "fib daddr type" and packet.own_address:
        return value == "local"
    if key == "fib saddr type" and packet.hook == "input" and packet.interface != "lo":
        return value == "unicast"
    return None


def _has_flags(condition: re.Match[str], packet: Packet) -> bool | None:
    """The first packet of a connection has SYN. Whether it has the flags of ECN is unknown."""
    mask, operator = condition["mask"] or condition["later_mask"], condition["operator"]
    if packet.state != "new" or re.search("ecn|cwr", condition[0]):
        return None
    if operator == "! " or not (mask or operator):  # These forms ask for any of the flags.
        return ("syn" in condition["set"]) != bool(operator)
    own = "syn" if "syn" in (mask or "syn") else "0x0"
    return (condition["set"] == own) != (operator == "!= ")


def _is_port(value: str, port: int | None) -> bool | None:
    if port is not None and (bound := re.fullmatch(r"([<>])(=?) (\d+)", value)):
        limit = int(bound[3])
        return bool(bound[2]) if port == limit else (port < limit) == (bound[1] == "<")
    ends = re.fullmatch(r"(\d+)(?:-(\d+))?", value)
    if port is None or ends is None:
        return None
    return int(ends[1]) <= port <= int(ends[2] or ends[1])


def _is_address(value: str, address: Address | None, *, is_loopback: bool) -> bool | None:
    try:
        ends = [ip_network(end) for end in value.split("-")]
    except ValueError:
        return None
    first, last = ends[0][0], ends[-1][-1]
    if address:
        return _is_between(address, first, last)
    is_other = any(
        _is_between(first, *other) and _is_between(last, *other) for other in _OTHER_ADDRESSES
    )
    return False if is_other and not is_loopback else None


def _is_between(address: Address, first: Address, last: Address) -> bool:
    return address.version == first.version and int(first) <= int(address) <= int(last)


def _is_interface(value: str, name: str | None, is_not: Sequence[str]) -> bool | None:
    if name is None:
        return False if value in is_not else None
    return names_interface(value, name)


def names_interface(value: str, name: str) -> bool:
    """A value of a rule may end with a wildcard, as in `br-*`."""
    return name.startswith(value[:-1]) if value.endswith("*") else name == value
