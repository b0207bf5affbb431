"""The classification of the packets in a capture of the underlay."""

import struct

import pytest

from netns.steps.underlay import BadCapture, Found, inspect, kind_of
from tests.cases import cases

RAW, ETHERNET = 101, 1
PORT = 51820


def udp(message, *, source=PORT, target=PORT):
    return struct.pack("!HHHH", source, target, 8 + len(message), 0) + message


def ipv4(segment, *, protocol=17, fragment=0):
    size = 20 + len(segment)
    head = struct.pack("!BBHHHBBH", 0x45, 0, size, 7, fragment, 64, protocol, 0)
    return head + bytes(8) + segment


def ipv6(segment, *, protocol=17):
    return struct.pack("!IHBB", 6 << 28, len(segment), protocol, 64) + bytes(32) + segment


def message(kind, size):
    return bytes((kind, 0, 0, 0)) + b"x" * (size - 4)


def pcap(*packets, link=RAW, order="<"):
    head = struct.pack(f"{order}IHHiIII", 0xA1B2C3D4, 2, 4, 0, 0, 2048, link)
    records = (struct.pack(f"{order}IIII", 1, 2, len(p), len(p)) + p for p in packets)
    return head + b"".join(records)


@cases(
    "link, packet, kind",
    {
        "initiation": (RAW, ipv4(udp(message(1, 148))), "initiation"),
        "response": (RAW, ipv4(udp(message(2, 92))), "response"),
        "cookie over IPv6": (RAW, ipv6(udp(message(3, 64))), "cookie"),
        "keepalive": (RAW, ipv6(udp(message(4, 32))), "data"),
        "data": (RAW, ipv4(udp(message(4, 1312))), "data"),
        "frame": (ETHERNET, bytes(12) + b"\x08\x00" + ipv4(udp(message(4, 96))), "data"),
        "arp": (ETHERNET, bytes(12) + b"\x08\x06" + bytes(28), "arp"),
        "solicitation": (RAW, ipv6(b"\x87" + bytes(23), protocol=58), "neighbor discovery"),
        "ping": (RAW, ipv6(b"\x80" + bytes(7), protocol=58), ""),
        "tcp": (RAW, ipv4(bytes(20), protocol=6), ""),
        "plain words": (RAW, ipv4(udp(b"GET / HTTP/1.1\r\n\r\n")), ""),
        "another type": (RAW, ipv4(udp(message(5, 96))), ""),
        "not reserved zeros": (RAW, ipv4(udp(b"\x04\x00\x01\x00" + bytes(92))), ""),
        "a size no initiation has": (RAW, ipv4(udp(message(1, 149))), ""),
        "a size no data has": (RAW, ipv4(udp(message(4, 100))), ""),
        "another source port": (RAW, ipv4(udp(message(4, 96), source=9)), ""),
        "another target port": (RAW, ipv4(udp(message(4, 96), target=53)), ""),
        "fragment": (RAW, ipv4(udp(message(4, 96)), fragment=0x2000), ""),
        "nothing": (RAW, b"", ""),
    },
)
def test_only_wireguard_between_its_ports_and_neighbor_discovery_are_allowed(link, packet, kind):
    assert kind_of(link, packet) == kind


@pytest.mark.parametrize("order", ["<", ">"], ids=["little", "big"])
def test_a_planted_packet_is_found_among_the_others(tmp_path, order):
    file = tmp_path / "x.pcap"
    good = ipv4(udp(message(4, 96)))
    file.write_bytes(pcap(good, ipv4(bytes(20), protocol=6), good, order=order))
    found = inspect(file)
    assert found.packets == 3
    assert found.kinds == {"data": 2}
    assert len(found.foreign) == 1
    assert found.foreign[0].startswith("packet 2: 45")


@cases(
    "raw",
    {
        "empty": b"",
        "pcapng": b"\x0a\x0d\x0d\x0a" + bytes(40),
        "another link type": pcap(link=113),
        "cut": pcap(b"x" * 40)[:-1],
    },
)
def test_an_invalid_capture_is_rejected(tmp_path, raw):
    file = tmp_path / "x.pcap"
    file.write_bytes(raw)
    with pytest.raises(BadCapture):
        inspect(file)


def test_the_summary_counts_kinds_and_foreign_packets():
    found = Found(kinds={"data": 2, "arp": 1}, foreign=("packet 3: 45",))
    assert str(found) == "4 packets: 1 arp, 2 data; 1 foreign"
