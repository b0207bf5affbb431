"""The options `etcd.election_ms` and `etcd.ipv4_loopback`, from the spec to the running etcd."""

import pytest

from keel.mesh.doctor.etcd_option_checks import CHANGE_SECONDS
from keel.mesh.doctor.examination import IPV4_LOCALHOST
from keel.mesh.etcd.local import in_use
from keel.mesh.etcdconf.env_file import options_of_env
from keel.places.unit_names import ETCD_UNIT
from keel.spec.model import Etcd
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.doctor.doctor_kit import diagnosis
from tests.flow.etcd.quota_kit import running, write
from tests.flow.growing import the_cluster, three_in_a_cluster
from tests.flow.lifecycle.rotate_key_kit import kill, starts_push

world = given(three_in_a_cluster)

SHORT = "election_ms: 1500"
IPV4 = "ipv4_loopback: on"
OTHER = "etcd (process 7)"


def apply(world, names, options):
    for name in names:
        write(world, name, options)
        status, applied = document(world, name, "spec apply")
        assert (status, applied["restart_due"]) == (0, False)


def env(world, name):
    lines = (world.host(name).paths.etcd_config / "etcd.env").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines[1:])


def loaded(world, name):
    record = in_use.loaded_settings(world.host(name))
    return record.election_ms, record.ipv4_loopback


def starts(world, name):
    return world.net.nodes[name].units.unit(ETCD_UNIT).starts


def listeners(world, name):
    return world.net.nodes[name].machine.listening_on_ipv4


def check(world, topic, name="a"):
    """Return the result of one of doctor's checks, and the codes of its findings."""
    found = diagnosis(world, name)
    results = [one["result"] for one in found["checks"] if one["name"] == topic]
    return [*results, *(one["code"] for one in found["findings"] if one["check"] == topic)]


def leads(world, name):
    return the_cluster(world).leader == world.etcd.processes[name].member


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ("election_ms: 1499", 2),
        ("election_ms: 1500", 0),
        ("election_ms: 5000", 0),
        ("election_ms: 5001", 2),
        ("ipv4_loopback: true", 0),
        ("ipv4_loopback: 127.0.0.1", 2),
    ],
)
def test_the_range_of_the_options(world, options, status):
    write(world, "a", options)
    assert typed(world, "a", "spec check")[0] == status


def test_apply_restarts_etcd_once_with_the_new_timeout_and_the_same_heartbeat(world):
    before = starts(world, "b")
    write(world, "b", SHORT)
    assert "restart etcd" in typed(world, "b", "spec apply --dry-run")[1]
    apply(world, "bb", SHORT)
    assert starts(world, "b") == before + 1
    timers = env(world, "b")["ETCD_ELECTION_TIMEOUT"], env(world, "b")["ETCD_HEARTBEAT_INTERVAL"]
    assert timers == ("1500", "300")
    assert loaded(world, "b") == (1500, False)
    apply(world, "b", "")
    assert loaded(world, "b") == (5000, False)


def test_neither_a_pass_nor_apply_restarts_etcd_while_a_voter_is_down(world):
    world.off("c")
    write(world, "b", SHORT)
    world.tend("b")
    assert document(world, "b", "spec apply")[1]["restart_due"]
    assert loaded(world, "b") == (5000, False)


def test_a_spec_without_a_timeout_takes_the_value_of_most_members(world):
    def advice():
        world.timers(seconds=1.0)
        return [one["code"] for one in document(world, "c", "mesh status")[1]["advice"]]

    apply(world, "a", SHORT)
    assert "election-differs" in advice()
    apply(world, "b", SHORT)
    assert "election-differs" not in advice()
    apply(world, "c", "")
    assert loaded(world, "c") == (1500, False)
    apply(world, "c", "election_ms: 5000")
    assert loaded(world, "c") == (5000, False)


def test_the_start_guard_keeps_the_installed_options_whatever_the_spec_says(world):
    apply(world, "b", f"{SHORT}, {IPV4}")
    write(world, "b", "election_ms: 3000")
    world.net.nodes["b"].units.restart(ETCD_UNIT)
    assert loaded(world, "b") == (1500, True)


def test_the_options_survive_a_broken_spec_and_a_reboot(world):
    options = f"{SHORT}, {IPV4}, quota_mb: 512"
    apply(world, "b", options)
    drop_in = world.host("b").paths.etcd_drop_in.read_text()
    write(world, "b", f"{options}, unknown: 1")
    world.timers("b")
    world.off("b")
    world.boot("b")
    assert loaded(world, "b") == (1500, True)
    assert (world.host("b").paths.etcd_drop_in.read_text(), running(world, "b")) == (drop_in, 512)


@pytest.mark.parametrize("value", ["", "100", "1499", "9000", "1e3", "9" * 5000])
def test_a_damaged_timeout_in_the_installed_file_gives_the_default(value):
    assert options_of_env(f"ETCD_ELECTION_TIMEOUT={value}\n".encode()) == Etcd()


def test_ipv4_is_allowed_in_the_sandbox_only_with_the_option_and_is_not_advertised(world):
    drop_in = world.host("b").paths.etcd_drop_in
    for options, is_on in ((IPV4, True), ("", False)):
        apply(world, "b", options)
        assert ("AF_INET " in drop_in.read_text()) is is_on
        urls = env(world, "b")["ETCD_LISTEN_CLIENT_URLS"].split(",")
        assert ("https://127.0.0.1:2379" in urls) is is_on
        assert "127.0.0.1" not in env(world, "b")["ETCD_ADVERTISE_CLIENT_URLS"]


def test_a_taken_port_is_refused_and_no_pass_installs_the_address(world):
    listeners(world, "b")[2379] = OTHER
    before = starts(world, "b")
    write(world, "b", IPV4)
    for command in ("spec apply --dry-run", "spec apply"):
        status, refusal = document(world, "b", command)
        assert (status, refusal["rule"]) == (3, "etcd-port-taken")
    world.tend("b")
    assert starts(world, "b") == before
    assert "127.0.0.1" not in env(world, "b")["ETCD_LISTEN_CLIENT_URLS"]
    apply(world, "b", "ipv4_loopback: off")


def test_the_socket_of_keels_own_etcd_is_not_a_taken_port(world):
    apply(world, "b", IPV4)
    listeners(world, "b")[2379] = OTHER
    before = starts(world, "b")
    apply(world, "b", IPV4)
    assert starts(world, "b") == before
    assert check(world, "ipv4-loopback", "b") == ["ok"]


def test_doctor_cannot_judge_the_address_while_etcd_is_stopped(world):
    apply(world, "b", IPV4)
    world.net.nodes["b"].units.stop(ETCD_UNIT)
    assert check(world, "ipv4-loopback", "b") == ["unknown"]


def test_etcd_starts_without_a_port_that_was_taken_meanwhile_until_doctors_hint_is_followed(world):
    apply(world, "b", f"{SHORT}, {IPV4}")
    world.off("b")
    listeners(world, "b")[2379] = OTHER
    world.boot("b")
    world.timers("b")
    assert loaded(world, "b") == (1500, False)
    assert "b" in world.etcd.processes
    assert check(world, "ipv4-loopback", "b") == ["problem", "etcd-port-taken"]
    listeners(world, "b").clear()
    assert check(world, "ipv4-loopback", "b") == ["problem", "etcd-ipv4-off"]
    apply(world, "b", f"{SHORT}, {IPV4}")
    assert loaded(world, "b") == (1500, True)


def test_doctor_checks_the_firewall_for_ipv4_only_with_the_option(world):
    chain = "type filter hook input priority filter; policy accept;\n\t\ttcp dport 2379 drop"
    world.net.nodes[
        "a"
    ].machine.firewall += f"table ip own {{\n\tchain input {{\n\t\t{chain}\n\t}}\n}}\n"
    dropped = world.net.nodes["a"].machine.dropped
    dropped.append({"hook": "input", "remote": IPV4_LOCALHOST})
    assert check(world, "firewall") == ["ok"]
    apply(world, "a", IPV4)
    assert check(world, "firewall") == ["problem", "firewall-loopback"]
    dropped.clear()
    assert check(world, "firewall") == ["ok"]  # A connection that has passed overrules the rules.


def test_connections_over_ipv4_are_closed_like_the_others(world):
    apply(world, "b", IPV4)
    world.host("b").overlay.end_connections()
    assert "src 127.0.0.1:2379 or" in world.net.nodes["b"].proc.calls[-1].argv[-1]


def test_doctor_has_no_check_for_the_defaults_or_before_etcd_has_started(world):
    assert check(world, "election") == check(world, "ipv4-loopback") == []
    apply(world, "a", SHORT)
    world.host("a").paths.etcd_loaded.unlink()
    assert check(world, "election") == []


def test_doctor_warns_of_timeouts_that_stay_different(world):
    apply(world, "b", SHORT)
    assert check(world, "election") == ["unknown"]
    world.timers(seconds=CHANGE_SECONDS)
    assert check(world, "election") == ["problem", "election-differs"]
    apply(world, "ac", SHORT)
    assert check(world, "election") == ["ok"]
    world.off("c")
    assert check(world, "election") == ["unknown"]


@pytest.mark.parametrize(("round_trip", "advised"), [(0.14, None), (0.25, 2700), (0.8, 5000)])
def test_doctor_advises_a_timeout_of_ten_round_trips(world, round_trip, advised):
    apply(world, "abc", SHORT)
    world.net.one_way_seconds["a", "c"] = round_trip / 2
    hints = [one["remedy"] for one in diagnosis(world)["findings"] if one["check"] == "election"]
    assert [f" {advised} " in hint for hint in hints] == ([True] if advised else [])
    apply(world, "abc", f"election_ms: {advised or 1500}")
    assert "election-short" not in check(world, "election")


@pytest.mark.parametrize(
    ("short_on", "leader", "next_leader"), [("", "a", "a"), ("c", "a", "b"), ("abc", "c", "c")]
)
def test_only_a_leader_hands_over_before_rotate_key_and_only_for_a_short_timeout(
    world, short_on, leader, next_leader
):
    apply(world, short_on, SHORT)
    world.etcd.lead(leader)
    planned = "leadership" in typed(world, "a", "mesh rotate-key --dry-run")[1]
    assert planned is (leader != next_leader)
    assert leads(world, leader)
    kill(world, "a", starts_push)
    assert leads(world, next_leader)


def test_the_key_is_rotated_although_the_transfer_fails(world):
    apply(world, "a", SHORT)
    world.etcd.lead("a")
    world.etcd.stubborn = True
    assert typed(world, "a", "mesh rotate-key")[0] == 0
    assert any("Failed to transfer" in line for line in world.net.nodes["a"].console.said)
