"""Checks the inventory's variables for the database, and derives its settings. Pure.

Invariants:
* No setting of the inventory lets PostgreSQL acknowledge a commit that only one host has.
* A setting from `patronictl edit-config` stays, unless the role or the inventory sets it too.
* `pg_hba` begins with the rules that Patroni needs, so no later rule can stop the replication.
* No message contains a password.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from ipaddress import IPv4Interface
from typing import Any

Document = Mapping[str, Any]

RECORD = "keel"
"""The key in Patroni's settings that says what the last run has written. Patroni ignores it."""
STATE = ("pause", "keel_promotion", "keel_hosts", "keel_passed_over")
"""The keys in Patroni's settings that are no settings, and that a new cluster does not need."""
NAME_BYTES = 63  # PostgreSQL silently truncates a longer name.
ON = ("on", "true", "yes", "1")
DURABLE_VALUES = {"fsync": ON, "full_page_writes": ON, "synchronous_commit": (*ON, "remote_apply")}
MANAGED_PARAMETER = re.compile(
    "listen_addresses|port|cluster_name|hot_standby|synchronous_standby_names|data_directory"
    "|unix_socket_directories|(config|hba|ident)_file|include(_dir|_if_exists)?"
    "|archive_.*|primary_.*|recovery_(target.*|end_command|min_apply_delay)|restore_command"
)
RESERVED_USER = re.compile("postgres|replicator|public|none|pg_.*")
RESERVED_DATABASE = re.compile("postgres|template[01]")


def parameter_texts(parameters: Document) -> dict[str, str]:
    """Return the settings as PostgreSQL spells them. YAML reads `on` and `off` as booleans."""
    return {
        str(name).lower(): ("on" if value else "off") if isinstance(value, bool) else str(value)
        for name, value in parameters.items()
    }


def unsafe_parameters(parameters: Document) -> list[str]:
    """Return the names of the settings with which a failure can lose acknowledged commits."""
    return [
        name
        for name, value in parameter_texts(parameters).items()
        if name in DURABLE_VALUES and value.lower() not in DURABLE_VALUES[name]
    ]


def mistakes(variables: Document) -> list[str]:
    """Return one sentence for each mistake in the inventory."""
    found = [
        *_port_mistakes(variables["port"], variables["bridges"]),
        *_parameter_mistakes(variables["parameters"]),
        *_list_mistakes("postgresql_users", variables["users"], "password", RESERVED_USER),
        *_list_mistakes("postgresql_databases", variables["databases"], "owner", RESERVED_DATABASE),
        *_other_mistakes(variables),
    ]
    return found or list(_unusable_hashes(variables["users"], variables["access_rules"]))


def _other_mistakes(variables: Document) -> Iterator[str]:
    # apt takes a final hyphen for the order to remove the package.
    if not _is_list_of("[a-z0-9][a-z0-9+.-]*[a-z0-9+]", variables["packages"]):
        yield "postgresql_packages must be a list of Debian packages, such as [locales-all]."
    if not _is_list_of(r"(local|host\w*)[ \t].*[^\\\r\n]", variables["access_rules"]):
        yield (
            "postgresql_access_rules must be a list of lines for pg_hba.conf,"
            " such as ['host app app all scram-sha-256']."
        )
    if variables["primary"] and variables["primary"] not in variables["hosts"]:
        yield f"keel_postgresql_primary must be one of {', '.join(variables['hosts'])}."


def _is_list_of(pattern: str, values: object) -> bool:
    return isinstance(values, list) and all(
        isinstance(value, str) and re.fullmatch(pattern, value) for value in values
    )


def _unusable_hashes(users: Sequence[Document], rules: Sequence[str]) -> Iterator[str]:
    if any("md5" in rule.split() for rule in rules):
        return
    for user in users:
        if re.fullmatch("md5[0-9a-f]{32}", user["password"]):
            yield (
                f"postgresql_users: the password of {user['name']} is an md5 hash, with which the"
                " rules admit nobody. Give the password itself or its SCRAM hash, or use the"
                " method md5 in postgresql_access_rules."
            )


def _port_mistakes(port: object, bridges: object) -> Iterator[str]:
    number = int(str(port)) if re.fullmatch("[0-9]{4,5}", str(port)) else 0
    if not 1024 <= number <= 65535:
        yield "postgresql_local_port must be a number from 1024 to 65535."
    if not isinstance(bridges, Mapping) or not all(_is_bridge(*pair) for pair in bridges.items()):
        yield (
            "postgresql_local_bridges must give the host's IPv4 address on each bridge,"
            " such as {docker0: 172.17.0.1/16}."
        )


def _is_bridge(name: object, address: object) -> bool:
    try:
        interface = IPv4Interface(str(address))
    except ValueError:
        return False
    is_host = interface.network.is_private and interface.ip != interface.network.network_address
    return is_host and re.fullmatch(r"\w[\w.-]{0,14}", str(name), re.ASCII) is not None


def _parameter_mistakes(parameters: object) -> Iterator[str]:
    if not isinstance(parameters, Mapping) or not all(
        isinstance(value, str | int | float) for value in parameters.values()
    ):
        yield "postgresql_parameters must give one value for each name, such as {work_mem: 8MB}."
        return
    for name, value in parameter_texts(parameters).items():
        if not re.fullmatch("[a-z_][a-z0-9_.]*", name) or not value.isprintable():
            yield f"postgresql_parameters: {name!r} or its value has an invalid character."
        elif MANAGED_PARAMETER.fullmatch(name):
            yield f"postgresql_parameters: {name} is set by Patroni or by the playbook."
    for name in unsafe_parameters(parameters):
        yield f"postgresql_parameters: {name} must stay on, or a failure can lose commits."


def _list_mistakes(
    variable: str, entries: object, field: str, reserved: re.Pattern[str]
) -> list[str]:
    found = list(_entry_mistakes(variable, entries, field, reserved))
    if found:
        found[-1] += (
            f" If another role uses {variable}, give this playbook its own list in"
            f" keel_{variable}, which takes precedence and has the same form."
        )
    return found


def _entry_mistakes(
    variable: str, entries: object, field: str, reserved: re.Pattern[str]
) -> Iterator[str]:
    if not isinstance(entries, list):
        yield f"{variable} must be a list of entries with the fields name and {field}."
        return
    names = set()
    for number, entry in enumerate(entries, start=1):
        where = f"{variable}: entry {number}"  # The entry may have a password.
        if not isinstance(entry, Mapping) or set(entry) != {"name", field}:
            yield f"{where} must have exactly the fields name and {field}."
        elif not all(
            isinstance(text, str) and text and "\0" not in text for text in entry.values()
        ):
            yield f"{where} must have text in both fields. A number needs quotes."
        elif any(text.endswith(("\n", "\r")) for text in entry.values()):
            yield f"{where} has a value that ends in a newline. Use `printf %s` instead of `echo`."
        elif len(entry["name"].encode()) > NAME_BYTES:
            yield f"{where} has a name of more than {NAME_BYTES} bytes."
        elif reserved.fullmatch(entry["name"]):
            yield f"{where} has the reserved name {entry['name']}."
        elif entry["name"] in names:
            yield f"{where} repeats the name {entry['name']}."
        else:
            names.add(entry["name"])


def choose_primary(wishes: Sequence[object], hosts: Sequence[str]) -> dict[str, str]:
    """Return the `name` of the host that is to become the primary, or else a `warning`.

    `wishes` has each host's value of postgresql_primary, which may be meant for another role.
    """
    if not any(wishes):
        return {"name": "", "warning": ""}
    if any(wish != wishes[0] for wish in wishes):
        problem = "differs between the hosts"
    elif wishes[0] not in hosts:
        problem = f"names {wishes[0]}, which is no database host of this run"
    else:
        return {"name": str(wishes[0]), "warning": ""}
    warning = (
        f"Warning: postgresql_primary {problem}. The primary stays where it is. Hint: if another"
        " role uses that variable, set keel_postgresql_primary to a host, or to '' for no choice."
    )
    return {"name": "", "warning": warning}


def settings_patch(
    current: Document,
    settings: Document,
    parameters: Document,
    prefix: str,
    own_rules: Sequence[str] = (),
) -> dict[str, Any]:
    """Return what must change in Patroni's `current` settings. A value of None deletes its key.

    `settings` are the role's, `prefix` is the mesh's, and the rest is from the inventory.
    """
    record = current.get(RECORD) or {}
    texts = parameter_texts(parameters)
    dropped = dict.fromkeys(record.get("parameters", ()))  # Only keel's own settings are dropped.
    rules = (current.get("postgresql") or {}).get("pg_hba") or []
    wanted = {
        **settings,
        RECORD: {"parameters": sorted(texts), "prefix": prefix},
        "postgresql": {
            **settings["postgresql"],
            "parameters": {**dropped, **settings["postgresql"]["parameters"], **texts},
            "pg_hba": _access_rules(rules, record.get("prefix"), prefix, own_rules),
        },
    }
    return _difference(current, wanted)


def only_in_etcd(
    current: Document,
    settings: Document,
    parameters: Document,
    prefix: str,
    own_rules: Sequence[str],
) -> list[str]:
    """Return the settings that stay in etcd after this run, and that a new cluster would lack."""
    new = dict(_leaves(settings_patch({}, settings, parameters, prefix, own_rules)))
    patch = settings_patch(current, settings, parameters, prefix, own_rules)
    kept = dict([*_leaves(current), *_leaves(patch)])
    return sorted(
        name
        for name, value in kept.items()
        if value is not None
        and str(value) != str(new.get(name))
        and name.partition(".")[0] not in STATE
    )


def _leaves(document: Document, path: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in document.items():
        if isinstance(value, Mapping):
            yield from _leaves(value, f"{path}{key}.")
        else:
            yield f"{path}{key}", value


def _access_rules(
    rules: Sequence[str], old_prefix: str | None, prefix: str, own_rules: Sequence[str]
) -> list[str]:
    # Patroni's rules come first, so that no later rule can stop the replication.
    required = [
        "local all postgres peer",
        "local replication replicator scram-sha-256",
        f"host all postgres {prefix} scram-sha-256",
        f"host replication replicator {prefix} scram-sha-256",
    ]
    if own_rules:
        others = list(own_rules)
    elif rules and old_prefix:
        # The operator may have narrowed the general rules. A new mesh has a new prefix.
        others = [rule.replace(old_prefix, prefix) for rule in rules]
    else:
        # Version 0.4.0 ignored the rules in etcd, so applications rely on the general rules.
        others = [*rules, "local all all peer", f"host all all {prefix} scram-sha-256"]
    return list(dict.fromkeys(required + others))


def _difference(current: Document, wanted: Document) -> dict[str, Any]:
    patch: dict[str, Any] = {}
    for key, value in wanted.items():
        if isinstance(value, Mapping):
            if inner := _difference(current.get(key) or {}, value):
                patch[key] = inner
        elif str(current.get(key)) != str(value):  # Patroni compares in the same way.
            patch[key] = value
    return patch


def sizes(host: Document) -> dict[str, str]:
    """Return the settings that follow the host's memory and disk.

    The inputs are rounded, because they vary a little with the kernel and the file system.
    """
    memory = max(round(host["memory_mb"] / 256), 1) * 256
    disk = 1 << (host["disk_mb"].bit_length() - 1)
    megabytes = {
        "shared_buffers": memory // 4,
        "effective_cache_size": memory // 2,
        "maintenance_work_mem": min(max(memory // 16, 64), 1024),
        "work_mem": min(max(memory // 1024, 4), 64),
        "max_slot_wal_keep_size": disk // 8,
    }
    return {name: f"{value}MB" for name, value in megabytes.items()}


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "postgresql_choose_primary": choose_primary,
            "postgresql_mistakes": mistakes,
            "postgresql_only_in_etcd": only_in_etcd,
            "postgresql_parameter_texts": parameter_texts,
            "postgresql_settings_patch": settings_patch,
            "postgresql_sizes": sizes,
            "postgresql_unsafe_parameters": unsafe_parameters,
        }
