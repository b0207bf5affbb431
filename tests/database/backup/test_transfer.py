"""Downloads over a link that fails."""

import pytest

from keel_postgresql.backup import transfer
from keel_postgresql.host import Done, Failure
from tests.database.fakes.host import FakeHost


def test_a_transfer_is_repeated_only_while_it_makes_progress(tmp_path):
    host = FakeHost(tmp_path)
    host.programs["pgbackrest"] = lambda _: Done()
    attempts = []

    def attempt():
        attempts.append(1)
        raise Failure("dropped")

    with pytest.raises(Failure, match="dropped"):
        transfer.repeat(host, attempt, lambda: min(len(attempts), 20))
    assert len(attempts) == 20 + transfer.ATTEMPTS
