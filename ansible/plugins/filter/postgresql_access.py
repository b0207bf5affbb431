"""Finds the access rules that PostgreSQL accepts, and that no client of the cluster matches. Pure.

The server listens only on its IPv6 address in the mesh, and the local port connects from such an
address too. PostgreSQL compares a name with the first name of the client's address, NAME.keel.

Invariant: a warning omits the rule's options, which may have a password.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from ipaddress import IPv6Address, ip_address, ip_network
from typing import Any

Members = Mapping[str, IPv6Address]
"""The address of each member, by the name NAME.keel."""

# A field may have quoted parts, and a list may have spaces after its commas.
FIELD = re.compile(r'(?:"[^"]*"|,\s*|[^\s"])+')


def warnings(rules: Sequence[str], status: Mapping[str, Any]) -> Iterator[str]:
    """Yield two lines for each useless rule. `status` is that of `keel mesh status`."""
    members = {
        f"{member['name']}.keel": IPv6Address(member["address"])
        for member in (status["self"], *status["members"])
    }
    for number, rule in enumerate(rules, start=1):
        fields = FIELD.findall(rule)
        if fields[0] == "local" or len(fields) < 5:
            continue
        address, method = fields[3].strip('"'), fields[4]
        if _is_address(address) and len(fields) > 5:  # The mask has a field of its own.
            address, method = f"{address}/{int(ip_address(fields[4])).bit_count()}", fields[5]
        if problem := _problem(address, members):
            yield f"Warning: access rule {number} has the address {address}, which {problem}."
            yield _hint(" ".join(fields[:3]), address, method, members)


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def _problem(address: str, members: Members) -> str:
    if address in ("all", "samenet"):
        return ""
    if address == "samehost":
        return "matches only the clients on the host that is the primary at the moment"
    try:
        network = ip_network(address, strict=False)
    except ValueError:
        name = address.lower()
        if any(one == name or (name.startswith(".") and one.endswith(name)) for one in members):
            return ""
        return "matches no client, because each client has the name of a member, as NAME.keel"
    if any(one in network for one in members.values()):
        return ""
    return "matches no client, because each client has the IPv6 address of a member"


def _hint(start: str, address: str, method: str, members: Members) -> str:
    name = f"{address.lower().partition('.')[0]}.keel"
    if name in members:
        return f"Hint: write `{start} {name} {method}`."
    return (
        f"Hint: write `{start} all {method}` for all members, or a name such as {min(members)}"
        " instead of that `all`. A client of the local port counts as the port's host."
    )


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {"postgresql_access_warnings": warnings}
