"""A PostgreSQL server that knows the statements of an import. Any other one fails the test."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from keel_postgresql.host import MB, Row, SqlError
from tests.database.fakes.host import Query

NAME = r'(?:"(?:[^"]|"")+"|\w+)'
TABLE = rf"(?:{NAME}\.)?{NAME}"
FIRST_OID = 16384
OLD_SETTING = "force_parallel_mode"
"""Version 17 lacks this setting."""
NEW_KEYWORDS = ("json", "system_user")
"""Version 17 quotes these names, and version 13 does not."""


def unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def key_of(table: str) -> str:
    """Return a table's schema and name without their quotes."""
    return ".".join(map(unquoted, re.findall(NAME, table)))


@dataclass
class Database:
    tables: dict[str, int] = field(default_factory=dict)
    """The number of rows for each key_of()."""
    of_extensions: set[str] = field(default_factory=set)
    settings: dict[tuple[str, str], str] = field(default_factory=dict)
    """The value for each user and setting. An empty user stands for all users."""
    public_rights: set[str] | None = field(default_factory=lambda: {"USAGE"})
    """What all users may do in the schema public. None means that this schema is missing."""
    is_template: bool = False
    has_clients: bool = False
    size: int = 8 * MB


@dataclass
class Role:
    can_log_in: bool = False
    password: str = ""
    groups: set[str] = field(default_factory=set)
    settings: dict[str, str] = field(default_factory=dict)


@dataclass
class FakeServer:
    version: int = 17
    databases: dict[str, Database] = field(default_factory=lambda: {"postgres": Database()})
    roles: dict[str, Role] = field(default_factory=lambda: {"postgres": Role(True, "SCRAM own")})
    password: str = ""
    """What a connection needs."""
    wants_clear_text: bool = False
    shows_hashes: bool = True
    is_standby: bool = False
    can_commit: bool = True
    is_running: bool = True
    statements: list[str] = field(default_factory=list)
    logged: list[str] = field(default_factory=list)
    confirmed: set[str] = field(default_factory=set)
    """The databases whose rename has waited for a standby."""

    def connect(self, address: Mapping[str, str]) -> Query:
        failed = f'connection to server at "{address["host"]}", port 5432 failed:'
        name = address.get("dbname", "postgres")
        if not self.is_running:
            raise SqlError(f"{failed} Connection refused")
        if self.wants_clear_text and address.get("require_auth") == "!password":
            raise SqlError(f"{failed} server requested a cleartext password")
        if self.password and "passfile" not in address:
            raise SqlError(f"{failed} fe_sendauth: no password supplied")
        if self.password and self.password != password_in(Path(address["passfile"])):
            raise SqlError(
                f'{failed} FATAL:  password authentication failed for user "postgres"\n'
                f'password retrieved from file "{address["passfile"]}"'
            )
        if name not in self.databases:
            raise SqlError(f'{failed} FATAL:  database "{name}" does not exist')
        return Backend(self, self.databases[name], address.get("options", "")).query


def password_in(file: Path) -> str:
    """libpq ignores a file that others can read."""
    found = re.fullmatch(r"\*:\*:\*:\*:((?:[^\\:]|\\.)*)\n", file.read_text())
    is_private = file.stat().st_mode & 0o077 == 0
    return re.sub(r"\\(.)", r"\1", found[1]) if found and is_private else ""


def rows_if(condition: object) -> list[Row]:
    return [()] if condition else []


@dataclass
class Backend:
    """One connection. A handler gets the groups of its pattern, and then the values."""

    server: FakeServer
    database: Database
    options: str = ""

    def query(self, statement: str, *values: object) -> list[Row]:
        if not self.server.is_running:
            raise SqlError("server closed the connection unexpectedly")
        self.server.statements.append(statement)
        if "log_statement=none" not in self.options:
            self.server.logged.append(statement)
        for pattern, handler in (self.questions() | self.changes()).items():
            if found := re.fullmatch(pattern, statement):
                return handler(*found.groups(), *values) or []
        raise AssertionError(f"unknown statement: {statement}")

    def questions(self) -> dict[str, Callable[..., list[Row] | None]]:
        server = self.server
        return {
            r"set (.*)": self.change_options,
            r"select pg_import_system_collations.*": lambda: None,
            r"select where pg_is_in_recovery\(\)": lambda: rows_if(server.is_standby),
            r"select where .* from pg_stat_replication .*": lambda: rows_if(server.can_commit),
            r"select has_table_privilege\('pg_authid'.*": lambda: [(server.shows_hashes,)],
            r"select pg_database_size\(.*": lambda *_: [(self.database.size,)],
            r"select from pg_database where datname = %s( and datistemplate)?": self.find_database,
            r"select rolname from pg_authid": lambda: [(name,) for name in server.roles],
            r"select rolname from pg_authid where .*'\^SCRAM'": self.users_without_scram,
            r"select from pg_namespace where nspname = 'public'": self.find_public_schema,
            r"select oid, .* from pg_class where .*": self.tables,
            r"select to_regclass\(convert_from\(%s, %s\)\)::oid": self.find_table,
            r"select (\(select count.*)": self.count,
            r"select rolname, .* from pg_db_role_setting .*": self.settings,
            r"select where current_setting\(%s, true\) is null": lambda name: rows_if(
                name == OLD_SETTING
            ),
        }

    def changes(self) -> dict[str, Callable[..., list[Row] | None]]:
        return {
            r"select pg_terminate_backend\(pid\) .* where datname = %s": self.end_clients,
            rf"alter database ({NAME}) is_template off": self.end_template,
            rf"alter database ({NAME}) rename to ({NAME})": self.rename,
            rf"drop database if exists ({NAME})( \(force\))?": self.drop,
            r"drop schema public": self.drop_public_schema,
            r"grant (\w+) on schema public to public": self.grant,
            r"(CREATE ROLE .*)": self.create_users,
        }

    def change_options(self, settings: str) -> None:
        self.options += " " + settings.replace(" = ", "=")

    # --- Databases

    def find_database(self, must_be_template: str | None, name: str) -> list[Row]:
        found = self.server.databases.get(name)
        return rows_if(found and (found.is_template or not must_be_template))

    def end_clients(self, name: str) -> None:
        if found := self.server.databases.get(name):
            found.has_clients = False

    def end_template(self, name: str) -> None:
        self.server.databases[unquoted(name)].is_template = False

    def rename(self, old: str, new: str) -> None:
        databases = self.server.databases
        if unquoted(new) in databases:
            raise SqlError(f'database "{unquoted(new)}" already exists', "42P04")
        if databases[unquoted(old)].has_clients:
            raise SqlError(f"database {old} is being accessed by other users", "55006")
        databases[unquoted(new)] = databases.pop(unquoted(old))
        if not re.search("synchronous_commit=(off|local)", self.options):
            self.server.confirmed.add(unquoted(new))

    def drop(self, name: str, force: str | None) -> None:
        found = self.server.databases.get(unquoted(name), Database())
        if found.is_template:
            raise SqlError("cannot drop a template database", "42809")
        if found.has_clients and not force:
            raise SqlError(f"database {name} is being accessed by other users", "55006")
        self.server.databases.pop(unquoted(name), None)

    def find_public_schema(self) -> list[Row]:
        return rows_if(self.database.public_rights is not None)

    def grant(self, right: str) -> None:
        if self.database.public_rights is None:
            raise SqlError('schema "public" does not exist', "3F000")
        self.database.public_rights.add(right.upper())

    def drop_public_schema(self) -> None:
        self.database.public_rights = None

    def settings(self, database: str) -> list[Row]:
        found: list[Row] = [
            (user or None, True, f"{name}={value}")
            for (user, name), value in self.server.databases[database].settings.items()
        ]
        for user, role in self.server.roles.items():
            found += [(user, False, f"{name}={value}") for name, value in role.settings.items()]
        return found

    # --- Tables

    def oids(self) -> dict[str, int]:
        return {key: oid for oid, key in enumerate(self.database.tables, FIRST_OID)}

    def quoted(self, name: str) -> str:
        is_keyword = self.server.version >= 17 and name in NEW_KEYWORDS
        return name if re.fullmatch("[a-z_][a-z_0-9]*", name) and not is_keyword else f'"{name}"'

    def tables(self) -> list[Row]:
        return [
            (oid, "only " + ".".join(map(self.quoted, key.split("."))))
            for key, oid in self.oids().items()
            if key not in self.database.of_extensions
        ]

    def find_table(self, name: bytes, encoding: str) -> list[Row]:
        """The search path has only pg_catalog, so a name needs its schema."""
        return [(self.oids().get(key_of(name.decode(encoding))),)]

    def count(self, queries: str) -> list[Row]:
        keys = list(map(key_of, re.findall(rf"count\(\*\) from only ({TABLE})\)", queries)))
        for key in keys:
            if key not in self.database.tables:
                raise SqlError(f'relation "{key}" does not exist', "42P01")
        return [tuple(self.database.tables[key] for key in keys)]

    # --- Users

    def users_without_scram(self) -> list[Row]:
        return [
            (name,)
            for name, role in self.server.roles.items()
            if role.can_log_in and not role.password.startswith("SCRAM")
        ]

    def create_users(self, script: str) -> None:
        roles = self.server.roles
        for statement in script.split("; "):
            if found := re.fullmatch(rf"CREATE ROLE ({NAME})", statement):
                if unquoted(found[1]) in roles:
                    raise SqlError(f'role "{unquoted(found[1])}" already exists', "42710")
                roles[unquoted(found[1])] = Role()
            elif found := re.fullmatch(rf"ALTER ROLE ({NAME}) WITH (.*)", statement):
                role = roles[unquoted(found[1])]
                role.can_log_in = "LOGIN" in found[2].split()
                role.password = found[2].partition("PASSWORD ")[2].strip("'")
            elif found := re.fullmatch(rf"ALTER ROLE ({NAME}) SET (\S+) TO '(.*)'", statement):
                require_setting(found[2])
                roles[unquoted(found[1])].settings[found[2]] = found[3]
            elif found := re.match(rf"GRANT ({NAME}) TO ({NAME})", statement):
                roles[unquoted(found[2])].groups.add(unquoted(found[1]))


def require_setting(name: str) -> None:
    if name == OLD_SETTING:
        raise SqlError(f'unrecognized configuration parameter "{name}"', "42704")
