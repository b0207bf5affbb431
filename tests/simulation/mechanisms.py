"""Shows that a stored sequence fails without each safety mechanism for restored or diverged data.

    python -m tests.simulation.mechanisms [NAME...]

Each run replaces one function of keel by a stub. `make sequences` shows that the same sequences
pass with that function.
"""

import multiprocessing
import os
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

import tests.conftest  # noqa: F401  # Puts the nodes' disks in memory.
from keel.mesh.etcd.backup import held_data
from keel.mesh.etcd.cluster import divergence, divergence_policy as policy, replacement_checks
from keel.mesh.etcd.cluster.divergence_policy import Agreement
from keel.mesh.etcd.local import data_hash, database_link, fence_policy, fork_check, start_guard
from keel.mesh.etcd.local.leader_watch import LeaderWatch
from keel.results.outcome import nothing
from tests.simulation import play, speed

SEQUENCES = Path(__file__).parent / "sequences"


@dataclass(frozen=True)
class Stub:
    owner: ModuleType | type
    function: str
    replacement: Callable
    sequence: str

    def install(self):
        assert callable(getattr(self.owner, self.function))
        setattr(self.owner, self.function, self.replacement)


def returns(value):
    return lambda *_, **__: value


def _release_without_link(host):
    host.files.remove(host.paths.held_snapshot)
    host.files.remove(host.paths.held_witness)


def _keep_only_a_copy(host, taken, *, is_stopped, real=held_data.keep_as_diverged):
    return real(host, taken, is_stopped=False)


def _always_stop(state, witness, *, must_stop, real=divergence._give_up):
    return real(state, witness, must_stop=True)


def _any_difference(verdicts, real=policy.of_cluster):
    return Agreement.DIFFERS if Agreement.DIFFERS in verdicts else real(verdicts)


def _silence_is_consent(verdicts, real=policy.of_cluster):
    return real([Agreement.SAME if one is Agreement.OPEN else one for one in verdicts])


def _ignore_a_voter_that_has_it(data, etcd, real=fork_check._ask):
    answer = real(data, etcd)
    return fork_check._Answer.UNKNOWN if answer is fork_check._Answer.HAS else answer


_NONE, _SKIP = returns(None), returns(nothing(divergence.NOT_DUE))
_OF = "diverged-member-"
STUBS = {
    "fence": Stub(fence_policy, "inside", _NONE, "two-voters-go-back-to-a-smaller-cluster"),
    "only-voter": Stub(
        start_guard,
        "_is_only_voter",
        returns(False),
        "one-of-two-voters-goes-back-to-a-cluster-of-one",
    ),
    # What keeps the data
    "snapshot-without-leader": Stub(held_data, "take", _NONE, f"{_OF}applies-later-writes"),
    "watch-of-the-leader": Stub(LeaderWatch, "check", _NONE, f"{_OF}has-no-time-for-a-timer"),
    "link-at-start": Stub(database_link, "create", _NONE, f"{_OF}gets-a-database-at-its-start"),
    "link-by-tend": Stub(
        divergence, "_release", _release_without_link, f"{_OF}gets-a-database-while-it-runs"
    ),
    "copy-before-start": Stub(
        held_data, "take_before_start", _NONE, f"{_OF}has-the-write-only-in-its-log"
    ),
    "copy-of-stopped-etcd": Stub(held_data, "keep_as_diverged", _keep_only_a_copy, f"{_OF}stalls"),
    "database-without-room": Stub(
        held_data, "keep_database", _NONE, f"{_OF}has-no-room-for-a-snapshot"
    ),
    "snapshot-without-proof": Stub(
        held_data, "keep_as_snapshot", _NONE, f"{_OF}returns-after-the-logs-are-gone"
    ),
    "snapshot-after-recovery": Stub(
        held_data, "keep_as_snapshot", _NONE, f"{_OF}is-recovered-before-its-comparison"
    ),
    "copy-while-voters-are-silent": Stub(
        policy, "of_cluster", _silence_is_consent, f"{_OF}beside-a-silent-voter"
    ),
    # What notices the difference
    "check-at-start": Stub(
        fork_check, "check_start", returns(False), f"{_OF}is-refused-at-its-start"
    ),
    "check-after-refusal": Stub(
        divergence, "_forked_index", _NONE, f"{_OF}is-refused-at-its-start"
    ),
    "check-of-endless-start": Stub(
        divergence, "_is_stuck", returns(False), f"{_OF}never-becomes-ready"
    ),
    "check-of-stalled-etcd": Stub(divergence, "_compare_stuck", _SKIP, f"{_OF}stalls"),
    "check-of-held-copy": Stub(divergence, "_compare_held", _SKIP, f"{_OF}applies-later-writes"),
    "hashes": Stub(divergence, "_own_hash", _NONE, f"{_OF}is-found-by-its-hash"),
    "terms": Stub(divergence, "_ask_for_logs", returns({}), f"{_OF}gets-a-database-at-its-start"),
    "useless-follower": Stub(divergence, "_leads", returns(False), f"{_OF}beside-a-dead-voter"),
    # What spares a member that the quorum may need
    "healed-member-serves": Stub(
        divergence, "_give_up", _always_stop, f"{_OF}gets-a-database-at-its-start"
    ),
    "majority-differs": Stub(
        policy, "of_cluster", _any_difference, "healthy-member-beside-a-corrupt-voter"
    ),
    "majority-agrees": Stub(data_hash, "find_disagreement", _NONE, f"{_OF}beside-a-corrupt-voter"),
    "one-voter-has-the-write": Stub(
        fork_check, "_ask", _ignore_a_voter_that_has_it, "healthy-member-beside-a-corrupt-voter"
    ),
    # Corrupt data
    "corrupt-member-stops": Stub(
        data_hash, "find_differing", returns(frozenset()), "healthy-member-beside-a-corrupt-voter"
    ),
    "alarm-stays": Stub(data_hash, "agree", returns(True), "healthy-member-beside-a-corrupt-voter"),
    "no-copy-of-corrupt-data": Stub(
        replacement_checks, "_refuse_disagreement", _NONE, "recovery-beside-a-corrupt-voter"
    ),
}


def _sequence(name):
    return play.read_sequence(SEQUENCES / f"{STUBS[name].sequence}.txt")


def _fails(name):
    """A traceback does not count, because the stub may have caused it."""
    STUBS[name].install()
    fault = play.play(*_sequence(name), is_strict=True).fault
    print(f"{name}: {fault.kind if fault else 'THE SEQUENCE STILL PASSES'}", flush=True)
    return fault is not None and "traceback" not in fault.kind and "bug" not in fault.kind


def main(names):
    speed.install()
    for start in {_sequence(name)[0] for name in names}:  # Each child gets a copy of these meshes.
        with tempfile.TemporaryDirectory() as scratch:
            play.Start.parse(start).world(Path(scratch))
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        return 0 if all(pool.map(_fails, names, chunksize=1)) else 1


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # The order of a set must not depend on the run.
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    sys.exit(main(sys.argv[1:] or list(STUBS)))
