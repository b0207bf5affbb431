"""What `keel mesh create` and `keel mesh join` say about etcd, and that it is true."""

import pytest

from keel.mesh import etcd_hooks
from keel.mesh.invite.token import EtcdHint
from keel.mesh.lifecycle import join_report
from keel.results.outcome import Waiting, waits
from keel.values.record_types import replace
from tests.flow.commands import typed

STARTS_LATER = "etcd starts when the mesh has three members that can run etcd."
NO_RECOVERY_FILE = replace(waits(Waiting(what="a", waiting_for="b", why="c")), name="recovery")
STARTING = "etcd is starting on a, b and c; this takes about ten seconds."


def token_file(world, inviter):
    path = world.scratch() / "token"
    path.write_text(typed(world, inviter, "mesh invite")[1])
    return path


def join(world, name, path):
    """Return the lines of standard output, and the notes about etcd."""
    status, out, err = typed(world, name, f"mesh join --token-file {path}")
    assert status == 0, err
    return out.splitlines(), [line for line in err if line.startswith("keel: etcd:")]


def test_the_first_two_nodes_learn_when_etcd_starts(world):
    world.node("a")
    world.node("b")
    assert STARTS_LATER in typed(world, "a", "mesh create")[1].splitlines()
    assert join(world, "b", token_file(world, "a")) == (["Joined the mesh as b.", STARTS_LATER], [])


def test_the_third_join_says_that_etcd_is_starting(world):
    world.mesh("ab", spare="c")
    path = token_file(world, "a")
    assert join(world, "c", path) == (["Joined the mesh as c.", STARTING], [])
    assert STARTING not in join(world, "c", path)[0]  # a second run starts nothing
    world.rest(*"abc")
    assert world.formed("abc")


def test_the_third_join_says_so_while_the_timer_runs_a_pass(world):
    world.mesh("ab", spare="c")
    host = world.host("c")
    with host.locks.hold(host.paths.tend_lock, what="a test"):
        assert join(world, "c", token_file(world, "a")) == (["Joined the mesh as c.", STARTING], [])


@pytest.mark.parametrize(
    ("inviter", "offline", "sentence"),
    [
        ("a", "b", "etcd starts when the signer (a) and two more members are ready."),
        ("b", "a", "etcd needs a certificate from the signer (a). keel requests it automatically."),
    ],
)
def test_the_third_join_promises_no_start_while_a_member_is_offline(
    world, inviter, offline, sentence
):
    world.mesh("ab", spare="c")
    world.off(offline)
    lines, notes = join(world, "c", token_file(world, inviter))
    assert lines == ["Joined the mesh as c.", sentence]
    assert notes


def test_the_third_join_promises_no_start_if_its_etcd_cannot_start(world):
    world.mesh("ab", spare="c")
    data = world.host("c").paths.etcd_data / "member"
    (data / "wal").mkdir(parents=True)
    (data / "wal" / "0.wal").write_bytes(b"the data of another cluster")
    lines, notes = join(world, "c", token_file(world, "a"))
    assert lines == ["Joined the mesh as c."]
    assert notes


def test_a_node_that_cannot_run_etcd_hears_nothing_about_it(world):
    world.mesh("ab")
    world.node("c", mode="local")
    assert join(world, "c", token_file(world, "a")) == (["Joined the mesh as c."], [])


def test_a_mesh_without_a_signer_is_told_to_form_the_cluster(world):
    world.mesh("a", mode="local")
    world.node("b")
    lines, _ = join(world, "b", token_file(world, "a"))
    assert "`keel mesh etcd form`" in lines[-1]
    assert STARTS_LATER not in lines


@pytest.mark.simulated_hours
@pytest.mark.parametrize("signer_ran_early", [False, True])
def test_a_join_to_a_running_cluster_has_no_note(world, signer_ran_early):
    world.mesh("abc", spare="d")
    world.rest(*"abc")
    token = world.invite("a")
    joined = world.join("d", token)
    if signer_ran_early:
        world.net.cut("a", "d")
        world.tend("a")
        world.net.heal()
    host = world.host("d")
    for _ in range(2):
        outcome = etcd_hooks.finish_join(host, joined)
        outcome = replace(outcome, unfinished=(*outcome.unfinished, NO_RECOVERY_FILE))
        for answer in (joined.etcd, replace(joined.etcd, state=EtcdHint.WAITING)):
            news = join_report.after_join(host, answer, outcome)
            assert (bool(news.sentence), news.notes) == (True, ())
        world.tend("a")
