"""A server that knows only its users and databases."""

from __future__ import annotations

import hashlib
import hmac
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field

from keel_postgresql.host import Row, SqlError
from tests.database.fakes.host import Query

NAME = r'"((?:[^"]|"")+)"'


def scram(password: str) -> str:
    """Return what pg_authid has for this password."""
    salt = b"0123456789abcdef"
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 2)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    return "SCRAM-SHA-256$2:{}${}:{}".format(
        *(b64encode(one).decode() for one in (salt, stored, server))
    )


@dataclass
class RoleServer:
    hashes: dict[str, object] = field(default_factory=lambda: {"postgres": None})
    owners: dict[str, str] = field(default_factory=dict)
    locked_out: set[str] = field(default_factory=set)
    is_standby: bool = False
    address: Mapping[str, str] = field(default_factory=dict)
    """The keywords of the last connection."""

    def __call__(self, address: Mapping[str, str]) -> Query:
        self.address = address
        if self.is_standby and address.get("target_session_attrs") == "primary":
            raise SqlError("connection to server failed: server is in hot standby mode")
        return self.query

    def query(self, statement: str, *values: object) -> list[Row]:
        answers: dict[str, list[Row]] = {
            "select pg_is_in_recovery()": [(self.is_standby,)],
            "select rolname from pg_authid": [(name,) for name in self.hashes],
            "select rolname, rolpassword from pg_authid": list(self.hashes.items()),
            "select datname, pg_get_userbyid(datdba) from pg_database": list(self.owners.items()),
        }
        if statement in answers:
            return answers[statement]
        if statement.startswith("select rolpassword, rolcanlogin"):
            found = (name for name in self.hashes if name == values[0])
            return [(self.hashes[name], name not in self.locked_out) for name in found]
        if self.is_standby:
            raise SqlError("cannot execute CREATE ROLE in a read-only transaction", "25006")
        text = statement % values if values else statement
        if user := re.fullmatch(f"(create|alter) user {NAME} (login .*)?password (.*)", text):
            name = user[2].replace('""', '"')
            assert (name in self.hashes) == (user[1] == "alter")
            self.hashes[name] = user[4]
            if user[3]:
                self.locked_out.discard(name)
        else:
            database = re.fullmatch(f"(?:create|alter) database {NAME} owner (?:to )?{NAME}", text)
            assert database, statement
            self.owners[database[1].replace('""', '"')] = database[2].replace('""', '"')
        return []
