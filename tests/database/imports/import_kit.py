"""A primary on which the tests run whole imports."""

from __future__ import annotations

from pathlib import Path

import pytest

from keel_postgresql.host import Failure
from keel_postgresql.imports import cli
from tests.database.fakes.host import FakeHost
from tests.database.fakes.imports.programs import FakePrograms, archive, recorded
from tests.database.fakes.imports.server import Database

ADDRESS = "postgresql://postgres@old.example/shop"
SHOP = {"public.Köln 100%": 1, "public.orders": 3, "public.returns": 0}
UNFINISHED = "keel: unfinished import"


class Primary(FakePrograms):
    """Its cluster has the database `books`, which no import may touch."""

    def __init__(self, root: Path) -> None:
        super().__init__(FakeHost(root))
        self.cluster.databases["books"] = Database({"public.books": 7})

    def file(self, content: str | bytes, name: str = "dump") -> str:
        path = self.host.layout.root / name
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return str(path)

    def dump(self, sql: str = "", definition: str = "", users: str = "") -> list[str]:
        """Return the arguments for an archive and its users."""
        roles = self.file(users or recorded("users.sql"), "users")
        return [self.file(archive(sql, definition)), "--users", roles]

    def plain(self, sql: str | bytes) -> list[str]:
        return [self.file(sql), "--into", "shop"]

    def run(self, *arguments: str) -> str:
        """Return the output of an import that succeeds."""
        self.host.user = "root"
        self.host.said.clear()
        try:
            assert cli.main(self.host, arguments) == 0
        finally:
            assert self.cluster.databases["books"] == Database({"public.books": 7})
        assert UNFINISHED not in self.cluster.databases
        return "\n".join(self.host.said)

    def fail(self, *arguments: str) -> str:
        """Return the error of an import that fails, and leaves no database and no file."""
        before = set(self.cluster.databases)
        with pytest.raises(Failure, match=r"^The import has failed\. ") as failure:
            self.run(*arguments)
        assert set(self.cluster.databases) == before
        assert not (self.host.layout.home / "keel-import").exists()
        return str(failure.value)

    @property
    def shop(self) -> Database:
        return self.cluster.databases["shop"]
