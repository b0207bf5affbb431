"""`keel mesh etcd upgrade` installs a newer etcd on one member at a time, the leader last."""

from functools import partial

import pytest

from keel.mesh.etcd.backup import snapshots
from keel.ports import Completed
from tests.fakes.effects import Crash
from tests.fakes.etcd import UNIT
from tests.flow.commands import document, typed
from tests.flow.etcd.cluster.restart_kit import asks
from tests.flow.growing import three_voters

NEWEST = "3.5.30"
SECURITY = "4+deb13u1"
FIXED = f"3.5.16-{SECURITY}"
LEADER_LAST = (
    3,
    "keel: error: this member is the leader of etcd, and must be upgraded last",
    "keel: hint: run this command on b, c first, or transfer the leadership with"
    " `keel mesh etcd leader b`",
)


@pytest.fixture
def world(tmp_path):
    made = three_voters(tmp_path)
    made.etcd.lead("a")
    offer(made, NEWEST)
    return made


def offer(world, version, revision="2"):
    """Make apt offer this version on every member."""
    version = f"{version}-{revision}"
    for name in "abc":
        world.net.nodes[name].machine.candidate = version
        proc = world.net.nodes[name].proc
        proc.answers["apt-get", "install"] = partial(simulate, world, name, version)
        proc.answers["env",] = partial(install, world, name, version)


def simulate(world, name, version, call):
    assert "-s" in call.argv
    held = world.net.nodes[name].machine.installed_version("etcd-server")
    if held == version:
        return b"etcd-server is already the newest version\n"
    line = f"Inst etcd-server [{held}] ({version} Debian:testing [amd64])"
    return f"Reading package lists...\n{line}\nConf etcd-server ({version})\n".encode()


def install(world, name, version, call):
    assert call.argv[1] == "SYSTEMD_OFFLINE=1"
    machine = world.net.nodes[name].machine
    machine.etcd, machine.revision = version.split("-")
    return b""


def upgrade(world, name, *more):
    """Run the command. Return the exit status, followed by the lines of stdout and stderr."""
    status, out, err = typed(world, name, " ".join(("mesh etcd upgrade", *more)))
    return (status, *out.splitlines(), *err)


def upgraded(version, remaining=""):
    """Return what `upgrade` returns for a success."""
    hints = [f"keel: hint: run the same command on {remaining}"] if remaining else []
    return (0, f"Upgraded etcd on this member to {version}.", *hints)


def runs(world):
    return [world.etcd.processes[name].version for name in "abc"]


def starts(world):
    return [world.net.nodes[name].units.unit(UNIT).starts for name in "abc"]


def test_the_leader_is_upgraded_last_and_transfers_the_leadership(world):
    had = len(snapshots.stored(world.host("a")))
    assert upgrade(world, "a") == LEADER_LAST
    assert upgrade(world, "b") == upgraded("3.5.30-2", "c, then on a")
    assert upgrade(world, "c") == upgraded("3.5.30-2", "a")
    assert upgrade(world, "a") == upgraded("3.5.30-2")
    assert runs(world) == [NEWEST] * 3
    assert world.etcd.processes["b"].cluster.leader == world.etcd.processes["b"].member
    assert [len(snapshots.stored(world.host(name))) for name in "abc"] == [had + 1] * 3


def test_the_dry_run_shows_the_version_of_each_member_and_changes_nothing(world):
    upgrade(world, "b")
    before = starts(world)
    out = typed(world, "c", "mesh etcd upgrade --dry-run")[1].splitlines()
    assert [line.split() for line in out[:4]] == [
        ["MEMBER", "RUNS", "INSTALLED", "LEADS"],
        ["b", "3.5.30-2", "3.5.30-2", "no"],
        ["c", "3.5.16-4", "3.5.16-4", "no"],
        ["a", "3.5.16-4", "3.5.16-4", "yes"],
    ]
    assert out[6:] == [
        "  - take a snapshot of etcd's data",
        "  - install etcd 3.5.30-2",
        "  - restart etcd on this node",
    ]
    found = document(world, "c", "mesh etcd upgrade --dry-run")[1]
    assert found["members"][0] == {
        **{"name": "b", "runs": NEWEST, "installed": NEWEST, "leads": False},
        **{"runs_package": "3.5.30-2", "installed_package": "3.5.30-2"},
    }
    assert starts(world) == before
    assert runs(world) == ["3.5.16", NEWEST, "3.5.16"]


@pytest.mark.simulated_hours
def test_the_next_series_requires_a_recent_release_on_every_member(world):
    upgrade(world, "b")
    offer(world, "3.6.14")
    status, text, _ = upgrade(world, "b")
    assert status == 3
    assert text.endswith(
        "etcd 3.6 requires 3.5.26 or later on every member first. These members run an older"
        " version: c, a"
    )
    offer(world, NEWEST)
    upgrade(world, "c")
    upgrade(world, "a")
    offer(world, "3.6.14")
    grep = world.net.nodes["c"].proc.answers
    grep["grep",] = b"2\n"
    assert "marks a voter as a learner" in upgrade(world, "c")[1]
    grep["grep",] = Completed(returncode=2, stdout=b"", stderr=b"grep: db: Input/output error")
    assert "Input/output error" in upgrade(world, "c")[1]
    grep["grep",] = Completed(returncode=1, stdout=b"0\n", stderr=b"")
    for name in "cab":
        assert upgrade(world, name)[0] == 0
    assert runs(world) == ["3.6.14"] * 3
    offer(world, "3.7.1")
    assert upgrade(world, "a") == (
        3,
        "keel: error: this version of keel does not support etcd 3.7",
        "keel: hint: upgrade keel first",
    )


def test_a_version_that_is_already_installed_is_only_started(world):
    world.net.nodes["b"].units.stop(UNIT)
    status, text, _ = upgrade(world, "c")
    assert status == 3
    assert text == "keel: error: every member of etcd must be healthy, but etcd on b is not serving"
    world.net.nodes["b"].units.start(UNIT)
    world.net.nodes["c"].machine.etcd, world.net.nodes["c"].machine.revision = NEWEST, "2"
    world.net.nodes["c"].proc.calls.clear()
    assert upgrade(world, "c")[0] == 0
    assert not [call for call in world.net.nodes["c"].proc.calls if call.argv[0] == "env"]
    status, text, *hints = upgrade(world, "c")
    assert (status, text) == (0, "Nothing to do: this member already runs etcd 3.5.30-2.")
    assert hints[-1] == "keel: hint: run the same command on b, then on a"
    assert typed(world, "c", "mesh etcd upgrade --dry-run")[1].endswith("There is nothing to do.")


@pytest.mark.simulated_hours
def test_the_next_run_makes_a_restart_that_had_to_wait(world):
    def and_b_is_down(call):
        world.net.nodes["b"].units.stop(UNIT)
        return install(world, "c", f"{NEWEST}-2", call)

    world.net.nodes["c"].proc.answers["env",] = and_b_is_down
    status, text, _ = upgrade(world, "c")
    assert status == 4
    assert text.startswith(
        "etcd 3.5.30-2 is installed, but the upgrade is not complete: the restart of this node's"
        " etcd is waiting for b"
    )
    assert world.etcd.processes["c"].version == "3.5.16"
    world.net.nodes["b"].units.start(UNIT)
    assert upgrade(world, "c")[0] == 0
    assert runs(world)[2] == NEWEST


def test_nothing_is_installed_while_another_voter_objects(world):
    asks(world)
    status, text, _ = upgrade(world, "c")
    assert status == 3
    assert text.endswith("is waiting for b: that member has its own etcd maintenance in progress")
    assert world.net.nodes["c"].machine.etcd == "3.5.16"


def test_a_node_without_etcd_is_refused(world):
    world.node("f", mode="cloud")
    world.join("f", world.invite("a"))
    status, error = document(world, "f", "mesh etcd upgrade")
    assert (status, error["rule"]) == (3, "upgrade-no-member")
    assert error["summary"].startswith("this node cannot run etcd")


def update_warnings(world, name):
    warnings = document(world, name, "mesh status")[1]["warnings"]
    return [warning["text"] for warning in warnings if warning["code"] == "etcd-update"]


def test_a_security_revision_is_installed_on_one_member_after_the_other(world):
    offer(world, "3.5.16", SECURITY)
    before = starts(world)
    assert upgrade(world, "a") == LEADER_LAST
    assert upgrade(world, "b") == upgraded(FIXED, "c, then on a")
    assert upgrade(world, "c") == upgraded(FIXED, "a")
    found = document(world, "a", "mesh etcd upgrade")[1]
    assert (found["runs"], found["runs_package"], found["next"]) == ("3.5.16", FIXED, [])
    status, _, notes = typed(world, "a", "mesh etcd upgrade")
    assert status == 0
    assert "apt-get update" in notes[-1]
    assert starts(world) == [count + 1 for count in before]


def test_only_the_download_and_the_installation_get_the_proxy(world):
    upgrade(world, "b")
    calls = world.net.nodes["b"].proc.calls
    assert [call.argv[:2] for call in calls if call.with_proxy] == [
        ("apt-get", "--download-only"),
        ("env", "SYSTEMD_OFFLINE=1"),
    ]


def test_status_reports_what_the_last_pass_found_and_never_asks_apt(world):
    machine = world.net.nodes["b"].machine
    offer(world, "3.5.16", SECURITY)
    queries = machine.apt_queries
    assert update_warnings(world, "b") == []
    assert machine.apt_queries == queries
    world.tend("b")
    world.tend("b")
    assert machine.apt_queries == queries + 1, "the indexes changed once"
    assert update_warnings(world, "b") == [
        f"etcd-server {FIXED} is available, and this node runs 3.5.16-4"
    ]
    status, found = document(world, "b", "mesh status --check")[:2]
    assert status == 1
    versions = {"running": "3.5.16-4", "installed": "3.5.16-4", "available": FIXED}
    assert found["etcd"]["package"] == versions
    upgrade(world, "b")
    assert update_warnings(world, "b") == []


def test_an_upgrade_with_apt_alone_clears_the_warning_at_once(world):
    offer(world, "3.5.16", SECURITY)
    world.tend("b")
    world.net.nodes["b"].machine.revision = SECURITY
    world.net.nodes["b"].units.restart(UNIT)
    assert update_warnings(world, "b") == []
    world.tend("b")
    assert update_warnings(world, "b") == []


def offer_only(world, name, version):
    """Return the warnings after apt's indexes have changed to this version, which is pinned out."""
    machine = world.net.nodes[name].machine
    machine.candidate, machine.pinned_out = "", (version,)
    world.tend(name)
    return document(world, name, "mesh status")[1]["warnings"]


@pytest.mark.parametrize(
    ("version", "hint"),
    [
        ("3.6.14-1", "upgrade each member to etcd 3.5.26 or a later 3.5 first"),
        ("3.7.1-1", "upgrade keel to a version that supports etcd 3.7"),
    ],
)
def test_a_series_that_is_out_of_reach_is_reported_until_apt_has_the_old_one(world, version, hint):
    (warning,) = offer_only(world, "b", version)
    assert warning["code"] == "etcd-no-updates"
    assert warning["text"].startswith(f"etcd-server 3.5.16-4 gets no updates: apt offers {version}")
    assert warning["remedy"].startswith(hint)
    world.tend("b")  # This pass does not query apt.
    status, found = document(world, "b", "mesh status --check")
    assert (status, found["warnings"][0]["code"]) == (1, "etcd-no-updates")
    world.net.nodes["b"].machine.candidate = "3.5.16-4"
    world.tend("b")
    assert document(world, "b", "mesh status")[1]["warnings"] == []


def test_the_hint_for_the_next_series_installs_that_series(world):
    for name in "bca":
        upgrade(world, name)
    offer(world, "3.6.14")
    (warning,) = offer_only(world, "c", "3.6.14-2")
    world.net.nodes["c"].proc.answers["grep",] = b"0\n"
    command = warning["remedy"].split("`")[1]
    assert typed(world, "c", command.removeprefix("keel "))[0] == 0
    assert runs(world)[2] == "3.6.14"
    assert document(world, "c", "mesh status")[1]["warnings"] == []


def test_an_older_candidate_is_no_update(world):
    offer(world, "3.5.16", "3")
    world.tend("b")
    assert update_warnings(world, "b") == []


def test_a_failing_apt_fails_no_pass_and_is_asked_again(world):
    machine = world.net.nodes["b"].machine
    machine.apt_fails = True
    assert "cannot check for updates" in world.tend_step("b", "updates").text
    assert document(world, "b", "mesh status")[1]["etcd"]["failures"] == []
    machine.apt_fails = False
    world.tend("b")
    assert len(update_warnings(world, "b")) == 1


@pytest.mark.simulated_hours
def test_the_next_run_starts_a_revision_that_is_only_installed(world):
    def and_b_is_down(call):
        world.net.nodes["b"].units.stop(UNIT)
        return install(world, "c", FIXED, call)

    offer(world, "3.5.16", SECURITY)
    world.host("c").paths.etcd_package.unlink()  # no pass has run since the boot
    world.net.nodes["c"].proc.answers["env",] = and_b_is_down
    assert upgrade(world, "c")[0] == 4
    world.net.nodes["b"].units.start(UNIT)
    assert update_warnings(world, "c") == [
        f"etcd-server {FIXED} is installed, but this node runs 3.5.16-4 until etcd is restarted"
    ]
    before = starts(world)[2]
    assert upgrade(world, "c")[0] == 0
    assert starts(world)[2] == before + 1
    assert update_warnings(world, "c") == []


def test_a_member_that_reports_no_revision_does_not_delay_the_leader(world):
    offer(world, "3.5.16", SECURITY)
    for name in "bc":
        world.host(name).paths.etcd_package.unlink()
    assert upgrade(world, "a") == upgraded(FIXED)


def test_an_upgrade_fails_if_the_old_version_still_runs(world):
    world.net.nodes["b"].proc.answers["env",] = b""  # apt leaves the old program in place
    status, text, _ = upgrade(world, "b")
    assert status == 4
    assert text.endswith("but the restarted etcd reports version 3.5.16")


def test_a_missing_package_file_is_refused(world, tmp_path):
    file = tmp_path / "etcd-server.deb"
    status, text, _ = upgrade(world, "b", str(file))
    assert (status, text) == (3, f"keel: error: cannot find the package file {file}")


class Dpkg:
    """b's dpkg, with a hold on etcd-server. An installation clears the hold."""

    def __init__(self, world):
        self.world = world
        self.is_held = True
        self.is_configured = True
        self.power_fails = False
        answers = world.net.nodes["b"].proc.answers
        answers["env",] = self.run
        answers["apt-mark",] = self.mark
        answers["dpkg-query",] = self.query

    def run(self, call):
        assert not self.world.net.nodes["b"].machine.dpkg_locked
        if "--configure" in call.argv:
            self.is_configured = True
            return b""
        if not self.is_configured:
            return Completed(returncode=100, stdout=b"", stderr=b"E: dpkg was interrupted")
        self.is_held = False
        install(self.world, "b", f"{NEWEST}-2", call)
        self.is_configured = not self.power_fails
        if self.power_fails:
            raise Crash
        return b""

    def mark(self, call):
        if self.power_fails and not self.is_held:
            raise Crash
        self.is_held |= call.argv[1] == "hold"
        return b"etcd-server\n" if self.is_held else b""

    def query(self, call):
        return b"installed\n" if self.is_configured else b"half-configured\n"


def test_the_next_run_completes_a_killed_dpkg_and_restores_the_hold(world):
    dpkg = Dpkg(world)
    dpkg.power_fails = True
    assert world.net.nodes["b"].dies(lambda: upgrade(world, "b"))
    dpkg.power_fails = False
    assert upgrade(world, "b")[0] == 0
    assert (dpkg.is_configured, dpkg.is_held, runs(world)[1]) == (True, True, NEWEST)
    assert document(world, "b", "mesh etcd upgrade --dry-run")[1]["steps"] == []


def test_an_upgrade_completes_the_interrupted_dpkg_of_another_program(world):
    dpkg = Dpkg(world)
    dpkg.is_configured = False
    assert upgrade(world, "b")[0] == 0
    assert (dpkg.is_configured, dpkg.is_held) == (True, True)


def test_an_upgrade_waits_for_the_lock_of_dpkg(world):
    Dpkg(world)
    node = world.net.nodes["b"]
    node.machine.dpkg_locked = True
    world.net.clock.after(120, partial(setattr, node.machine, "dpkg_locked", False))
    assert upgrade(world, "b")[0] == 0
    assert any("dpkg" in line for line in node.console.waited)


def test_an_upgrade_is_refused_if_dpkg_stays_locked(world):
    world.net.nodes["b"].machine.dpkg_locked = True
    status, error = document(world, "b", "mesh etcd upgrade")
    assert (status, error.get("rule"), runs(world)[1]) == (3, "upgrade-dpkg-locked", "3.5.16")


def test_a_refusal_after_the_installation_does_not_claim_that_nothing_was_changed(world):
    def and_the_marker_is_lost(call):
        world.host("b").paths.etcd_marker.unlink()
        return install(world, "b", f"{NEWEST}-2", call)

    world.net.nodes["b"].proc.answers["env",] = and_the_marker_is_lost
    status, error = document(world, "b", "mesh etcd upgrade")
    assert (status, error["code"]) == (4, "refused")


def test_a_package_that_stays_half_installed_is_not_started(world):
    world.net.nodes["b"].proc.answers["dpkg-query",] = b"half-installed\n"
    before = starts(world)
    status, error = document(world, "b", "mesh etcd upgrade")
    assert (status, error.get("rule"), starts(world)) == (4, "upgrade-half-installed", before)
