"""Chooses the database's passwords from the hosts' configurations of Patroni. Pure."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any


def kept_passwords(configs: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Return the passwords that most hosts have.

    A host that returns from an old image must not bring back passwords that were stolen.
    """
    found = _passwords(configs)
    return max(found, key=found.count)


def passwords_differ(configs: Sequence[Mapping[str, Any]]) -> bool:
    found = _passwords(configs)
    return any(passwords != found[0] for passwords in found)


def _passwords(configs: Sequence[Mapping[str, Any]]) -> list[dict[str, str]]:
    return [
        {
            "superuser": config["postgresql"]["authentication"]["superuser"]["password"],
            "replication": config["postgresql"]["authentication"]["replication"]["password"],
            "restapi": config["restapi"]["authentication"]["password"],
        }
        for config in configs
    ]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "postgresql_kept_passwords": kept_passwords,
            "postgresql_passwords_differ": passwords_differ,
        }
