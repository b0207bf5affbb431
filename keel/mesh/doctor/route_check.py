"""Judges the routes that the kernel chooses for the mesh's packets. Pure."""

from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network
from itertools import takewhile

from msgspec import Struct

from keel.mesh.doctor.findings import SEE_BELOW, Check
from keel.mesh.monitoring.problems.catalog import finding
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Topic
from keel.ports.links import MAIN_TABLE, Rule

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network

ALL_MESHES = IPv6Network("fd00::/8")
"""Contains the prefix of every mesh."""
STANDARD_TABLES = (253, MAIN_TABLE, 255)
MAIN_PRIORITY = 32766
UNTIL_BOOT = "The rule lasts until the next boot, so also add it to the network's configuration"


class Route(Struct, frozen=True, kw_only=True):
    """The kernel's choice for one address. `interface` is None if there is no route."""

    address: Address
    interface: str | None


class Routes(Struct, frozen=True, kw_only=True):
    """The routes of a member.

    `inside` has the routes to addresses in the networks that belong on `interface`. `indirect`
    has the routes to the endpoints of each member that does not respond on a direct path. `tunnels`
    are the interfaces of other VPNs that keel is not known to run over. `unanswered` has the route
    back to each member whose packets arrive, but which does not respond.
    """

    interface: str
    rules: tuple[Rule, ...]
    inside: Mapping[Network, Sequence[Route]]
    indirect: Mapping[str, Sequence[Route]]
    unanswered: Mapping[str, Route]
    tunnels: Collection[str]
    any_responds: bool


def check_member(routes: Routes) -> Check:
    findings = []
    for network, chosen in routes.inside.items():
        if wrong := [route for route in chosen if route.interface != routes.interface]:
            findings.append(_diverted(network, wrong[0], routes))
    for name, chosen in routes.indirect.items():
        if chosen and all(_is_in_the_way(route, routes) for route in chosen):
            findings.append(_endpoint_diverted(name, chosen, routes.rules))
    if routes.unanswered and not findings:
        name, route = next(iter(routes.unanswered.items()))
        way = f"through {route.interface}" if route.interface else "without a route"
        detail = f"{name} does not respond to packets for {route.address} {way}"
        return Check(Topic.ROUTES, detail, is_known=False)
    detail = SEE_BELOW if findings else f"packets for the mesh go to {routes.interface}"
    return Check(Topic.ROUTES, detail, tuple(findings))


def check_rules(network: IPv6Network, rules: Sequence[Rule], table: int | None) -> Check:
    """On a node without keel's interface, find a rule that would override the mesh's route.

    `network` is the mesh's prefix, or ALL_MESHES before a join. `table` has the present route to an
    address in that network.
    """
    covering = (rule for rule in rules if _covers(rule, network))
    earlier = takewhile(lambda rule: rule.table != MAIN_TABLE, covering)
    in_the_way = [rule for rule in earlier if rule.table in (table, None)]
    if not in_the_way:
        return Check(Topic.ROUTES, "no routing rule overrides the route to a mesh")
    meaning = "which contains every mesh" if network == ALL_MESHES else "the mesh's prefix"
    found = finding(
        Code.ROUTE_DIVERTED,
        *map(_describe_rule, in_the_way),
        detail=f"a routing rule overrides the routes to {network}, {meaning}",
        remedy=_prefer_own_route(network, in_the_way),
    )
    return Check(Topic.ROUTES, SEE_BELOW, (found,))


def _is_in_the_way(route: Route, routes: Routes) -> bool:
    """A missing route alone is normal, for example to an IPv6 endpoint that a relay can reach."""
    if route.interface is not None:
        return route.interface in routes.tunnels
    return not routes.any_responds or any(
        rule.table is None for rule in _added_rules(routes.rules, route.address)
    )


def _diverted(network: Network, route: Route, routes: Routes) -> Problem:
    rules = _added_rules(routes.rules, route.address)
    if rules:
        remedy = f"{_prefer_own_route(network, rules)}. If the finding remains, run `keel mesh up`"
    else:
        remedy = (
            "run `keel mesh up` to restore keel's routes. If the finding remains, "
            f"run `{_ip(network)} route show match {route.address}` to find the route that"
            " overrides keel's route, and remove it"
        )
    return finding(
        Code.ROUTE_DIVERTED,
        _describe_route(route),
        *map(_describe_rule, rules),
        detail=f"this node does not send its packets for {network} to {routes.interface}",
        remedy=remedy,
    )


def _prefer_own_route(network: Network, rules: Sequence[Rule]) -> str:
    """The new rule ignores default routes, so it leaves all other traffic to the other VPN."""
    command = _add_rule(network, rules, "lookup main suppress_prefixlength 0")
    return f"run `{command}`. {UNTIL_BOOT}"


def _endpoint_diverted(name: str, chosen: Sequence[Route], rules: Sequence[Rule]) -> Problem:
    added = {route.address: _added_rules(rules, route.address) for route in chosen}
    commands = [
        _add_rule(ip_network(address), earlier, "lookup main")
        for address, earlier in added.items()
        if earlier
    ]
    if commands:
        remedy = f"to bypass these rules, run `{' && '.join(commands)}`. {UNTIL_BOOT}"
    else:
        remedy = (
            f"run `{_ip(chosen[0].address)} route`, and check that this node has a route to the"
            " other members outside any other VPN"
        )
    problem = f"has no route to the endpoints of {name}"
    if any(route.interface for route in chosen):
        problem = f"sends its packets for {name} into another tunnel"
    described = dict.fromkeys(_describe_rule(rule) for each in added.values() for rule in each)
    return finding(
        Code.ROUTE_TO_ENDPOINT,
        *map(_describe_route, chosen),
        *described,
        subject=name,
        detail=problem,
        remedy=remedy,
    )


def _added_rules(rules: Sequence[Rule], address: Address) -> list[Rule]:
    """Return the rules that can take the address away from the main table."""
    return [
        rule
        for rule in rules
        if address in rule.destination
        and rule.table not in STANDARD_TABLES
        and rule.priority < MAIN_PRIORITY
    ]


def _covers(rule: Rule, network: Network) -> bool:
    return network[0] in rule.destination and network[-1] in rule.destination


def _add_rule(network: Network, before: Sequence[Rule], action: str) -> str:
    priority = max(0, before[0].priority - 1)
    return f"{_ip(network)} rule add to {network} {action} priority {priority}"


def _ip(destination: Address | Network) -> str:
    return f"ip -{destination.version}"


def _describe_route(route: Route) -> str:
    if route.interface is None:
        return f"the kernel has no usable route to {route.address}"
    return f"the kernel sends packets for {route.address} to {route.interface}"


def _describe_rule(rule: Rule) -> str:
    return f"IPv{rule.destination.version} routing rule {rule.priority}: {rule.text}"
