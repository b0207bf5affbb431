"""`keel mesh etcd upgrade`: a newer etcd on one member after the other, in an order that works."""

from functools import partial

import pytest

from keel.mesh.etcdbackup import snapshots
from tests.fakes.etcd import UNIT
from tests.flow.growing import three_voters
from tests.flow.test_remove_cli import document, typed
from tests.flow.test_restart import asks

NEWEST = "3.5.30"


@pytest.fixture
def world(tmp_path):
    made = three_voters(tmp_path)
    made.etcd.lead("a")
    offer(made, NEWEST)
    return made


def offer(world, version):
    """What apt has, on every member."""
    for name in "abc":
        proc = world.net.nodes[name].proc
        proc.answers["apt-get", "install"] = partial(simulate, world, name, version)
        proc.answers["env",] = partial(install, world, name, version)


def simulate(world, name, version, call):
    assert "-s" in call.argv
    held = world.net.nodes[name].machine.etcd
    if held == version:
        return b"etcd-server is already the newest version\n"
    line = f"Inst etcd-server [{held}-4] ({version}-2 Debian:testing [amd64])"
    return f"Reading package lists...\n{line}\nConf etcd-server ({version}-2)\n".encode()


def install(world, name, version, call):
    assert call.argv[1] == "SYSTEMD_OFFLINE=1"
    world.net.nodes[name].machine.etcd = version
    return b""


def upgrade(world, name, *more):
    """Exit status, and the last line or the error."""
    status, out, err = typed(world, name, " ".join(("mesh etcd upgrade", *more)))
    return status, out.splitlines()[-1] if out else err[0]


def runs(world):
    return [world.etcd.processes[name].version for name in "abc"]


def starts(world):
    return [world.net.nodes[name].units.unit(UNIT).starts for name in "abc"]


def test_the_leader_is_the_last_and_hands_over(world):
    had = len(snapshots.stored(world.host("a")))
    status, text = upgrade(world, "a")
    assert (status, text) == (3, "keel: error: etcd here leads, and is the last: b, c first")
    assert upgrade(world, "b") == (0, "etcd here is 3.5.30; next: c, a")
    assert upgrade(world, "c") == (0, "etcd here is 3.5.30; next: a")
    assert upgrade(world, "a") == (0, "etcd here is 3.5.30")
    assert runs(world) == [NEWEST] * 3
    assert world.etcd.processes["b"].cluster.leader == world.etcd.processes["b"].member
    assert [len(snapshots.stored(world.host(name))) for name in "abc"] == [had + 1] * 3


def test_the_dry_run_says_what_runs_where_and_changes_nothing(world):
    upgrade(world, "b")
    before = starts(world)
    out = typed(world, "c", "mesh etcd upgrade --dry-run")[1].splitlines()
    assert [line.split() for line in out[:4]] == [
        ["MEMBER", "RUNS", "INSTALLED", "LEADS"],
        ["b", NEWEST, NEWEST, "no"],
        ["c", "3.5.16", "3.5.16", "no"],
        ["a", "3.5.16", "3.5.16", "yes"],
    ]
    assert [line.split()[0] for line in out[5:]] == ["take-snapshot", "install", "restart"]
    found = document(world, "c", "mesh etcd upgrade --dry-run")[1]
    assert found["members"][0] == {"name": "b", "runs": NEWEST, "installed": NEWEST, "leads": False}
    assert starts(world) == before
    assert runs(world) == ["3.5.16", NEWEST, "3.5.16"]


def test_the_next_series_wants_the_newest_of_this_one_everywhere(world):
    upgrade(world, "b")
    offer(world, "3.6.14")
    status, text = upgrade(world, "b")
    assert status == 3
    assert text.endswith("etcd 3.6 wants 3.5.26 or later on every member first; older: c, a")
    offer(world, NEWEST)
    upgrade(world, "c")
    upgrade(world, "a")
    offer(world, "3.6.14")
    grep = world.net.nodes["c"].proc.answers
    grep["grep",] = b"2\n"
    assert "calls a voter a learner" in upgrade(world, "c")[1]
    grep["grep",] = b"0\n"
    for name in "cab":
        assert upgrade(world, name)[0] == 0
    assert runs(world) == ["3.6.14"] * 3
    offer(world, "3.7.1")
    assert upgrade(world, "a") == (3, "keel: error: this keel does not know etcd 3.7")


def test_what_is_installed_already_is_started(world):
    world.net.nodes["b"].units.stop(UNIT)
    status, text = upgrade(world, "c")
    assert (status, text) == (3, "keel: error: the etcd of b does not serve")
    world.net.nodes["b"].units.start(UNIT)
    world.net.nodes["c"].machine.etcd = NEWEST
    world.net.nodes["c"].proc.calls.clear()
    assert upgrade(world, "c")[0] == 0
    assert not [call for call in world.net.nodes["c"].proc.calls if call.argv[0] == "env"]
    assert upgrade(world, "c") == (0, "etcd here is 3.5.30; next: b, a")
    assert typed(world, "c", "mesh etcd upgrade --dry-run")[1].endswith("nothing to do")


@pytest.mark.lives
def test_one_that_may_not_restart_after_all_is_restarted_by_the_next_run(world):
    def and_b_is_down(call):
        world.net.nodes["b"].units.stop(UNIT)
        return install(world, "c", NEWEST, call)

    world.net.nodes["c"].proc.answers["env",] = and_b_is_down
    status, text = upgrade(world, "c")
    assert status == 4
    assert text.startswith("etcd 3.5.30 is installed, and not started yet: the restart of etcd")
    assert world.etcd.processes["c"].version == "3.5.16"
    world.net.nodes["b"].units.start(UNIT)
    assert upgrade(world, "c")[0] == 0
    assert runs(world)[2] == NEWEST


def test_nothing_is_installed_while_another_voter_objects(world):
    asks(world)
    status, text = upgrade(world, "c")
    assert status == 3
    assert text.endswith("waits for b: it restarts its own etcd")
    assert world.net.nodes["c"].machine.etcd == "3.5.16"


def test_a_node_without_a_member_has_none_to_upgrade(world):
    world.node("f", mode="cloud")
    world.join("f", world.invite("a"))
    assert upgrade(world, "f") == (3, "keel: error: no etcd of the cluster runs on this node")
