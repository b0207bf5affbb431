"""The notes and hints that tell an operator what has happened and what to do next."""

import errno

import pytest

from keel.cli import sync as cli_sync
from keel.mesh import etcd
from keel.mesh.etcdstate import files
from keel.mesh.membership.members import short_list
from keel.mesh.node import store
from keel.results.errors import StateCorrupt
from tests.flow.commands import typed
from tests.flow.held import status_json, warned
from tests.flow.monitoring.status_kit import formed
from tests.flow.world import World

NO_TERMINAL = (
    "keel: error: cannot ask for confirmation without a terminal. This command removes b from the"
    " mesh permanently"
)


@pytest.fixture
def world(tmp_path):
    return World(tmp_path / "world")


def test_env_reports_that_the_node_is_not_in_a_cluster_yet(world):
    world.mesh("ab")
    world.timers()
    status, out, err = typed(world, "a", "mesh etcd env")
    assert (status, out.count("export ")) == (0, 5)
    assert err[0] == "keel: this node is not a member of an etcd cluster"


@pytest.mark.parametrize(
    ("command", "hints"),
    [
        ("/usr/bin/keel mesh etcd env", 1),
        ("/bin/bash", 0),
        ('/usr/bin/sh -c eval "$(keel mesh etcd env)"; etcdctl get a', 0),
    ],
)
def test_env_names_a_root_shell_if_sudo_runs_only_keel(world, monkeypatch, command, hints):
    formed(world)
    monkeypatch.setenv("SUDO_COMMAND", command)
    status, out, err = typed(world, "a", "mesh etcd env")
    assert (status, out.count("export "), " ".join(err).count("`sudo -i`")) == (0, 5, hints)


def test_env_without_root_names_a_root_shell(world):
    world.mesh("a")
    world.net.nodes["a"].machine.root = False
    assert "`sudo -i`" in typed(world, "a", "mesh etcd env")[2][-1]


def test_env_prints_no_note_on_a_cluster_member(world):
    formed(world)
    assert typed(world, "a", "mesh etcd env")[2] == []


@pytest.mark.parametrize(
    "command",
    ["mesh etcd form --dry-run", "mesh etcd form", "mesh sync", "mesh leave --dry-run"],
)
def test_the_only_member_shows_no_progress_about_other_members(world, command):
    world.mesh("a")
    typed(world, "a", command)
    waited = world.net.nodes["a"].console.waited
    assert [text for text in waited if text.endswith(" ") or "waiting for" in text] == []


def test_a_network_change_on_the_only_member_shows_no_progress(world):
    world.mesh("a")
    path = world.net.nodes["a"].paths.spec
    path.write_text(path.read_text().replace("port: 51820", "port: 51820, mtu: 1300"))
    assert typed(world, "a", "spec apply")[0] == 0
    assert world.net.nodes["a"].console.waited == []


def test_recover_is_refused_before_the_cluster_has_started(world):
    world.mesh("ab")
    world.timers()
    for name in "ab":
        status, _, err = typed(world, name, "mesh etcd recover --dry-run")
        assert status == 3
        assert "the signer knows of no etcd cluster that has started" in err[0]


@pytest.mark.simulated_hours
def test_members_are_listed_in_the_order_of_their_names(world):
    world.mesh("abcd")
    world.timers()
    typed(world, "d", "mesh etcd form --dry-run")
    waited = world.net.nodes["d"].console.waited
    assert "Checking members: waiting for a, b, c" in waited
    assert "Measuring disks and links: waiting for a, b, c" in waited
    status, out, _ = typed(world, "d", "mesh trust list")
    assert status == 0
    assert [line.split()[0] for line in out.splitlines()[1:]] == ["a", "b", "c"]


def test_a_line_of_progress_counts_the_members_if_their_names_are_too_long(world):
    world.mesh("a", mode="cloud")
    for name in ("database-in-frankfurt", "database-in-helsinki"):
        world.admit(name, mode="cloud")
    others = store.others(world.loaded("a"))
    assert short_list(others) == "2 members"
    assert short_list(others[:1]) == others[0].name


def test_trust_list_reports_that_there_are_no_other_members(world):
    world.mesh("a")
    assert typed(world, "a", "mesh trust list")[2] == ["keel: the mesh has no other members"]


def test_join_reports_what_was_done_and_what_etcd_waits_for(world, tmp_path):
    for name in "abc":
        world.node(name)
    world.create("a")
    lines = {}
    for name in "bc":
        token = tmp_path / name
        token.write_bytes(world.make_invite("a").token.reveal())
        token.chmod(0o600)
        _, out, err = typed(world, name, f"mesh join --token-file {token}")
        lines[name] = (*world.net.nodes[name].console.said, *out.splitlines(), *err[:-1])
        world.settle()
    assert lines["b"] == (
        "Joined the mesh as b.",
        "etcd starts when the mesh has three members that can run etcd.",
    )
    assert lines["c"] == (
        "etcd: noted in the spec that this node runs etcd (overlays.etcd)",
        "etcd: started etcd.service",
        "Joined the mesh as c.",
        "etcd is starting on a, b and c; this takes about ten seconds.",
    )


def test_only_etcd_status_shows_certificate_serials(world):
    formed(world)
    serial = status_json(world.host("a"))["etcd"]["certificates"][0]["serial"]
    assert serial not in typed(world, "a", "mesh status")[1]
    assert serial in typed(world, "a", "mesh etcd status")[1]


def test_a_join_reports_that_the_etcd_timer_is_already_running(world):
    world.mesh("a")
    world.node("b")
    joined = world.join("b", world.invite("a"))
    host = world.host("b")
    with host.locks.hold(host.paths.tend_lock, what="the etcd state"):
        lines = etcd.after_join(host, world.spec("b"), joined)
    assert lines[-1] == "the etcd timer is running in the background and continues the work"


def test_a_full_disk_after_a_join_is_reported_without_failing_the_join(world):
    world.mesh("a")
    world.node("b")
    joined = world.join("b", world.invite("a"))
    world.net.nodes["b"].disk.refuse = lambda _: errno.ENOSPC
    lines = etcd.after_join(world.host("b"), world.spec("b"), joined)
    assert "no space left on device" in lines[-1]


def test_env_without_a_certificate_names_the_command_that_issues_one(world):
    world.mesh("a")
    world.timers()
    host = world.host("a")
    host.files.remove(host.paths.etcd / "leaf")
    status, _, err = typed(world, "a", "mesh etcd env")
    assert (status, "`keel mesh etcd tend`" in err[1]) == (3, True)
    typed(world, "a", "mesh etcd tend")
    assert typed(world, "a", "mesh etcd env")[0] == 0


def unwrapped(text):
    return " ".join(text.split())


def test_a_blocked_or_offline_voter_gives_one_warning(world):
    formed(world)
    typed(world, "a", "mesh status")  # samples the time of c's last packet
    typed(world, "b", "mesh remove c")
    _, out, _ = typed(world, "b", "mesh status")
    assert "cannot check whether etcd is serving on that member (member-blocked)" in unwrapped(out)
    assert "etcd-voter-silent" not in out
    world.off("c", seconds=0)
    world.timers("a", seconds=90)
    _, out, _ = typed(world, "a", "mesh status")
    assert "Without this voter, the etcd cluster has no fault tolerance (member-down)" in unwrapped(
        out
    )
    assert "etcd-voter-silent" not in out


@pytest.mark.parametrize("entry", ["51820", "7000"], ids=["old port", "a NAT's"])
def test_apply_warns_of_an_endpoint_that_keeps_the_old_port(world, entry):
    world.mesh("ab")
    path = world.net.nodes["a"].paths.spec
    changed = f'port: 51999, endpoints: ["198.51.100.1:{entry}"]'
    path.write_text(path.read_text().replace("port: 51820", changed))
    _, _, err = typed(world, "a", "spec apply")
    named = [line for line in err if line.startswith("keel: network.wireguard.endpoints still")]
    assert bool(named) is (entry == "51820")


def test_a_test_alert_without_channels_explains_how_to_add_one(world):
    world.node("a")
    status, out, err = typed(world, "a", "mesh etcd alert --test")
    assert (status, out) == (0, "No alert left this machine, because the spec has no channel.")
    assert "add a channel to monitor.channels in /etc/keel/spec.yaml" in err[0]
    assert typed(world, "a", "mesh etcd alert")[2] == []


def test_a_member_whose_mode_was_changed_is_still_shown_as_a_voter(world):
    formed(world)
    path = world.net.nodes["b"].paths.spec
    path.write_text(path.read_text().replace("cloud_advanced", "cloud"))
    assert typed(world, "b", "mesh etcd status")[1].startswith("etcd: voter")
    status, out, err = typed(world, "b", "diff")
    assert status == 1
    assert "installation.mode" in out
    assert "must keep the mode cloud_advanced" in "\n".join(err)


@pytest.mark.parametrize("command", ["mesh create", "mesh join --token-file {token}"])
def test_create_and_join_on_a_member_name_its_mesh(world, tmp_path, command):
    world.mesh("ab")
    token = tmp_path / "token"
    token.write_text(world.make_invite("a").token.reveal().decode())
    status, out, _ = typed(world, "b", command.format(token=token))
    mesh = world.loaded("b").mesh
    assert (status, out) == (0, f"Nothing to do: this node is already a member of mesh {mesh}.")


def test_leave_without_a_quorum_gives_the_complete_command(world):
    formed(world)
    for name in "ac":
        world.net.nodes[name].power_off()
    status, _, err = typed(world, "b", "mesh leave --yes")
    assert status == 3
    assert "`keel mesh leave --without-quorum --confirm b`" in err[-1]
    status, _, err = typed(world, "b", "mesh leave --without-quorum --yes")
    assert (status, err[-1]) == (3, "keel: hint: run the same command with `--confirm b`")
    assert typed(world, "b", "mesh leave --without-quorum --confirm b")[0] == 0


def test_leave_needs_a_confirmation(world):
    world.mesh("ab")
    status, _, err = typed(world, "b", "mesh leave")
    assert status == 3
    assert err[0] == NO_TERMINAL
    assert err[1].startswith("keel: hint: run `keel mesh leave --confirm b`")
    status, _, err = typed(world, "b", "mesh leave --yes --confirm a")
    assert (status, err[0]) == (3, "keel: error: this node is b, not a")
    assert world.member("b", "b")
    status, out, _ = typed(world, "b", "mesh leave --confirm b")
    assert (status, out) == (0, "Removed b (this node) from the mesh.")


def test_an_interrupted_leave_is_confirmed_with_the_former_name(world):
    world.mesh("ab")
    victim = world.net.nodes["b"]
    victim.effects.crash_on = lambda text: text.startswith("wg drop")
    assert victim.dies(lambda: typed(world, "b", "mesh leave --yes"))
    victim.new_life()
    assert typed(world, "b", "mesh leave")[2][0] == NO_TERMINAL
    assert typed(world, "b", "mesh leave --confirm b")[0] == 0


@pytest.mark.simulated_hours
def test_sync_names_the_members_that_it_reached(world):
    world.mesh("a", mode="cloud")
    alone = cli_sync.sync.run(world.host("a")).text
    assert alone == "There is no other member to synchronize with."
    for name in "bcde":
        world.admit(name, mode="cloud")
    assert cli_sync.sync.run(world.host("a")).text.startswith("Synchronized with b, c, d, e. ")
    world.net.nodes["e"].power_off()
    world.net.nodes["b"].power_off()
    report = cli_sync.sync.run(world.host("a"))
    assert report.text.startswith("Synchronized with c, d. ")
    assert [line.partition(":")[0] for line in report.notes[:2]] == ["b", "e"]
    for name in "cd":
        world.net.nodes[name].power_off()
    report = cli_sync.sync.run(world.host("a"))
    assert report.text == "Could not synchronize with any member."


def test_warnings_about_members_are_sorted_by_name(fresh):
    fresh.mesh("abcde")
    for name in "bcde":
        fresh.net.nodes[name].power_off()
    fresh.net.clock.sleep(120)
    found = warned(fresh)
    quiet = [one["text"].split()[0] for one in found if one["code"].startswith("member-")]
    assert quiet == ["b", "c", "d", "e"]


@pytest.mark.parametrize("size", [4000, 2 << 20])
def test_an_oversized_marker_is_reported_as_a_damaged_file(fresh, size):
    fresh.mesh("a")
    host = fresh.host("a")
    host.paths.etcd_marker.parent.mkdir(parents=True)
    host.paths.etcd_marker.write_bytes(b"x" * size)
    for load in (files.ask_marker, files.load_marker):
        with pytest.raises(StateCorrupt) as caught:
            load(host)
        assert "marker.json" in caught.value.summary()
