"""pg_dump, pg_dumpall, pg_restore, psql and zcat, on a fake host with two fake servers."""

from __future__ import annotations

import gzip
import json
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from keel_postgresql.host import Done, SqlError
from tests.database.fakes.host import Call, FakeHost, Query

from .server import NAME, TABLE, Database, FakeServer, key_of, require_setting, unquoted

MAGIC = b"PGDMP"


def recorded(name: str) -> str:
    return (Path(__file__).with_name("recorded") / name).read_text(encoding="utf-8")


def archive(sql: str = "", definition: str = "") -> bytes:
    """Return a dump in the custom format, which only the fake pg_restore can read."""
    parts = {
        "sql": sql or recorded("shop.sql"),
        "definition": definition or recorded("shop-definition.sql"),
    }
    return MAGIC + json.dumps(parts).encode()


def address_in(call: Call) -> dict[str, str]:
    """The quotes of libpq and of the shell agree for the values that the tests use."""
    return dict(pair.split("=", 1) for pair in shlex.split(call.option("dbname")))


class FakePrograms:
    """Installs itself on the host. The other server has the database shop."""

    def __init__(self, host: FakeHost) -> None:
        self.host = host
        self.cluster = FakeServer()
        tables = {"public.Köln 100%": 1, "public.orders": 3, "public.returns": 0}
        self.other = FakeServer(databases={"shop": Database(tables)})
        self.other_dump = archive()
        self.load_seconds = 1.0
        self.load_error = ""
        self.after_load: Callable[[Database], object] = lambda _: None
        host.server = self.connect
        host.programs |= {
            "pg_dump": self.pg_dump,
            "pg_dumpall": self.pg_dumpall,
            "pg_restore": self.pg_restore,
            "psql": self.psql,
            "zcat": self.zcat,
        }

    def connect(self, address: Mapping[str, str]) -> Query:
        is_local = address["host"] == str(self.host.layout.sockets)
        assert self.host.user == "postgres", "the cluster admits the system's user postgres"
        return (self.cluster if is_local else self.other).connect(address)

    def pg_dump(self, call: Call) -> Done:
        self.other.connect(address_in(call))
        call.work(1)
        Path(call.option("file")).write_bytes(self.other_dump)
        return Done()

    def pg_dumpall(self, call: Call) -> Done:
        self.other.connect(address_in(call))
        if "--no-role-passwords" in call.argv:
            return Done(output=re.sub(" PASSWORD '.*'", "", recorded("users.sql")))
        if not self.other.shows_hashes:
            error = "pg_dumpall: error: query failed: ERROR:  permission denied for table pg_authid"
            return Done(status=1, errors=error)
        return Done(output=recorded("users.sql"))

    def zcat(self, call: Call) -> Done:
        content = gzip.decompress(call.stdin) if call.stdin[:2] == b"\x1f\x8b" else call.stdin
        return Done(output=content.decode(errors="surrogateescape"))

    def pg_restore(self, call: Call) -> Done:
        try:
            parts = json.loads(call.stdin.removeprefix(MAGIC))
        except ValueError:
            error = "pg_restore: error: could not read from input file: end of file\n"
            return Done(status=1, errors=error)
        if "--list" in call.argv:
            return Done(output=recorded("shop.list"))
        if chosen := call.option("use-list"):
            entries = [line.partition(";")[0] for line in Path(chosen).read_text().splitlines()]
            # With --create, the database and its properties need no entry. Its privileges do.
            assert entries == ["3433"]
            return Done(output=parts["definition"])
        if call.option("file") == "-":
            script = (parts["definition"] if "--create" in call.argv else "") + parts["sql"]
            key = f"key{len(self.host.calls)}"  # Each run has another one.
            return Done(output=script.replace("restrict key\n", f"restrict {key}\n"))
        return self.load(call, parts["sql"], stops="--exit-on-error" in call.argv)

    def psql(self, call: Call) -> Done:
        stops = "--set=ON_ERROR_STOP=1" in call.argv
        if call.option("command") == "analyze":
            return Done()
        if file := call.option("file"):
            return self.execute(call, Path(file).read_text(encoding="utf-8"))
        return self.load(call, call.stdin.decode(errors="replace"), stops=stops)

    def load(self, call: Call, script: str, *, stops: bool) -> Done:
        call.work(self.load_seconds)
        done = self.execute(call, script)
        self.after_load(self.cluster.databases[address_in(call)["dbname"]])
        if self.load_error:
            return Done(status=int(stops), errors=self.load_error)
        return done

    def execute(self, call: Call, script: str) -> Done:
        database = self.cluster.databases[address_in(call)["dbname"]]
        lines = iter(script.splitlines())
        try:
            for line in lines:
                self.define_database(line)
                fill_database(database, line, lines)
        except SqlError as error:
            return Done(status=1, errors=f"ERROR:  {error}\n")
        return Done()

    def define_database(self, line: str) -> None:
        databases = self.cluster.databases
        setting = rf"ALTER (?:ROLE ({NAME}) IN )?DATABASE ({NAME}) SET (\S+) TO '(.*)';"
        assert not line.startswith("\\connect")
        if found := re.match(rf"CREATE DATABASE ({NAME})", line):
            if unquoted(found[1]) in databases:
                raise SqlError(f'database "{unquoted(found[1])}" already exists')
            databases[unquoted(found[1])] = Database()
        elif found := re.fullmatch(rf"ALTER DATABASE {NAME} OWNER TO ({NAME});", line):
            if unquoted(found[1]) not in self.cluster.roles:
                raise SqlError(f'role "{unquoted(found[1])}" does not exist')
        elif found := re.fullmatch(setting, line):
            require_setting(found[3])
            databases[unquoted(found[2])].settings[unquoted(found[1] or ""), found[3]] = found[4]


def fill_database(database: Database, line: str, following: Iterator[str]) -> None:
    def key(table: str) -> str:
        return key_of(table if "." in table else f"public.{table}")

    if found := re.match(rf"CREATE TABLE ({TABLE}) ", line):
        database.tables[key(found[1])] = 0
    elif found := re.match(rf"INSERT INTO ({TABLE}) ", line):
        database.tables[key(found[1])] += 1
    elif found := re.fullmatch(rf"COPY ({TABLE}) .*FROM stdin;", line):
        database.tables[key(found[1])] += len(list(iter(following.__next__, "\\.")))
    elif re.fullmatch('CREATE SCHEMA "?public"?;', line):
        if database.public_rights is not None:
            raise SqlError('schema "public" already exists')
        database.public_rights = set()
    elif found := re.fullmatch(r'(GRANT|REVOKE) (\w+) ON SCHEMA "?public"? \w+ PUBLIC;', line):
        assert database.public_rights is not None
        rights = {"USAGE", "CREATE"} if found[2] == "ALL" else {found[2]}
        if found[1] == "GRANT":
            database.public_rights |= rights
        else:
            database.public_rights -= rights
