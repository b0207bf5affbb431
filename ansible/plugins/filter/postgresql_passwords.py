"""Chooses the database's passwords from the hosts' configurations of Patroni. Pure."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any


def kept_passwords(configs: Sequence[Mapping[str, Any]]) -> dict[str, str]:
    """Return the passwords that most hosts have.

    A host that returns from an old image must not bring back passwords that were stolen.
    """
    found = [
        {
            "superuser": config["postgresql"]["authentication"]["superuser"]["password"],
            "replication": config["postgresql"]["authentication"]["replication"]["password"],
            "restapi": config["restapi"]["authentication"]["password"],
        }
        for config in configs
    ]
    return max(found, key=found.count)


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {"postgresql_kept_passwords": kept_passwords}
