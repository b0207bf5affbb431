"""The table that counts packets around the firewall, against a fake of nft."""

import re
from ipaddress import ip_address

import pytest

from keel.ports import Completed
from keel.ports.packets import Count, Flow
from keel.system import packet_counters
from keel.system.clock import SystemClock
from keel.system.machine import LinuxMachine
from tests.fakes.machine import FakeProc

UDP = Flow(hook="input", protocol="udp", port=51820, remote=ip_address("203.0.113.2"))
RELAYED = Flow(hook="output", protocol="udp", port=51820, is_source_port=True, interface="keel0")
TCP = Flow(
    hook="output", protocol="tcp", port=2380, interface="keel0", remote=ip_address("fd00::2")
)
FLOWS = (UDP, RELAYED, TCP)


def test_the_table_counts_each_flow_twice_and_has_no_verdict():
    text = packet_counters.table(FLOWS)
    for match in (
        "ip saddr 203.0.113.2 udp dport 51820",
        'oifname "keel0" udp sport 51820',
        'oifname "keel0" ip6 daddr fd00::2 tcp dport 2380 tcp flags & syn == syn',
    ):
        assert text.count(f"\n{match} counter comment") == 2
    assert not re.search("accept|drop", text)


def test_an_outgoing_connection_has_passed_only_after_the_hook_postrouting():
    chains = dict(re.findall(r"(?s)chain (\w+) \{(.*?)\}", packet_counters.table(FLOWS)))
    assert [name for name in chains if "tcp" in chains[name]] == [
        "seen_output",
        "passed_postrouting",
    ]
    assert [name for name in chains if "sport" in chains[name]] == ["seen_output", "passed_output"]


def test_the_counts_are_read_from_the_listing():
    listing = packet_counters.table([UDP])
    for packets in (7, 0):
        listing = listing.replace(
            "counter comment", f"counter packets {packets} bytes 9 comment", 1
        )
    proc = FakeProc()
    proc.answers["nft", "list"] = listing.encode()
    counts = LinuxMachine(proc, SystemClock()).count_packets([UDP, TCP], lambda: None, ())
    assert counts == {UDP: Count(seen=7, passed=0), TCP: Count()}
    assert [count.is_dropped for count in counts.values()] == [True, False]


@pytest.mark.parametrize(("last", "lost_at"), [(-10, -10), (-1, -1), (0, 0), (-9, None), (1, None)])
def test_a_loss_is_traced_to_the_priority_that_the_packets_never_left(last, lost_at):
    places = {"seen": -999, **{f"at{edge}": edge for edge in (-10, -9, -1, 0, 1)}}
    proc = FakeProc()
    proc.answers["nft", "list"] = "".join(
        packet_counters.table([UDP], {place: edge}).replace(
            "counter comment", f"counter packets {3 if edge <= last else 0} bytes 9 comment"
        )
        for place, edge in places.items()
    ).encode()
    counts = packet_counters.count(proc, [UDP], lambda: None, (-10, -1, 0))
    assert counts == {UDP: Count(seen=3, passed=0, lost_at=lost_at)}


def test_the_table_is_deleted_after_an_interruption():
    def interrupt():
        raise KeyboardInterrupt

    proc = FakeProc()
    with pytest.raises(KeyboardInterrupt):
        packet_counters.count(proc, FLOWS, interrupt, ())
    assert proc.calls[-1].stdin == packet_counters.DELETE.encode()


def test_tables_that_cannot_be_listed_are_not_taken_for_missing():
    proc = FakeProc()
    machine = LinuxMachine(proc, SystemClock())
    proc.answers["nft",] = b"table inet keel\ntable ip filter\n"
    assert machine.firewall_tables() == ("inet keel", "ip filter")
    proc.answers["nft",] = Completed(returncode=1, stdout=b"", stderr=b"")
    assert machine.firewall_tables() is None
